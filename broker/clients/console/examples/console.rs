//! Runs `milena console` without building the broker: `cargo run -p milena-console --example console`.

use std::{collections::BTreeMap, process::ExitCode};

use clap::Parser;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    arguments: milena_console::Arguments,
}

fn main() -> ExitCode {
    milena_console::run(&Command::parse().arguments, |bytes| {
        let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        Ok(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect::<BTreeMap<_, _>>())
    })
}
