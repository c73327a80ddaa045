//! `milena check`: what a start would make of a configuration. It binds no port and opens no log dir.

use std::process::ExitCode;

use super::{fail, say};
use crate::config::{Sources, explain, load};

/// Values up to this length have their origins in one column.
const WIDTH: usize = 60;

/// Prints every key that is set with its origin, then the warnings. A refusal is the start's: one line and exit code 1.
pub(super) fn run(sources: &Sources, earlier_warnings: &[String]) -> ExitCode {
    let loaded = load(sources);
    for (line, origin) in explain(sources, loaded.as_ref().ok().map(|loaded| &loaded.config)) {
        say(&format!("{line:<WIDTH$}  ({origin})"));
    }
    match loaded {
        Ok(loaded) => {
            for warning in earlier_warnings.iter().chain(&loaded.warnings) {
                say(&format!("warning: {warning}"));
            }
            say("The configuration is accepted. All other keys have their defaults.");
            ExitCode::SUCCESS
        }
        Err(error) => fail(&format!("refused: {error}")),
    }
}
