//! The `milena` binary. `cli` parses and runs the command line.

fn main() -> std::process::ExitCode {
    milena_sasl::kerberos::export_config_path();
    milena::cli::run(std::env::args_os(), std::env::vars_os())
}
