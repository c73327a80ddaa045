//! The command `simulate-nodes`.

fn main() -> std::process::ExitCode {
    milena_sim_nodes::run()
}
