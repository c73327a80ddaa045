//! Rewrites the arguments of `kafka-storage.sh`, which argparse4j reads, for clap.

use std::{ffi::OsString, fs};

use clap::Subcommand as _;

use super::Command;

/// Replaces `@file` by the lines of the file, and gives a long option its second dash. `-t=ID`, `-tID` and `-gs` are short
/// options, and stay as they are.
pub(in crate::cli) fn rewritten(words: &[OsString]) -> Result<Vec<OsString>, String> {
    let mut all = Vec::new();
    for word in words {
        if let Some(file) = word.to_str().and_then(|word| word.strip_prefix('@')) {
            let text =
                fs::read_to_string(file).map_err(|error| format!("cannot read arguments from {file}: {error}"))?;
            all.extend(text.lines().map(OsString::from));
        } else {
            all.push(word.clone());
        }
    }

    let commands = Command::augment_subcommands(clap::Command::new("storage"));
    let options = commands.get_subcommands().flat_map(clap::Command::get_arguments);
    let names: Vec<&str> = options.filter_map(clap::Arg::get_long).chain(["help"]).collect();
    for word in &mut all {
        let Some(option) = word.to_str().and_then(|word| word.strip_prefix('-')) else { continue };
        let name = option.split('=').next().unwrap_or_default();
        if name.len() > 1 && names.iter().any(|long| long.starts_with(name)) {
            *word = format!("--{option}").into();
        }
    }
    Ok(all)
}
