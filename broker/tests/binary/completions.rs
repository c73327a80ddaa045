//! `milena completions`. Only bash runs here, because the gate does not need zsh and fish.

use std::collections::BTreeSet;

use milena_test_nodes::{command_of, run};

use crate::support::{MILENA, milena};

/// The completions of `begun` after a command.
fn completions(command: &[&str], begun: &str) -> BTreeSet<String> {
    let printed = run(milena().args(["complete", "--"]).args(command).arg(begun)).stdout;
    printed.lines().map(|line| line.split_once('\t').unwrap().0.to_owned()).collect()
}

/// Compares the completions with the help of a command, and of all commands below it. Returns how many it has compared.
fn compare_with_help(command: &[&str]) -> usize {
    let ran = run(milena().args(command).arg("--help"));
    let help = ran.stdout + &ran.stderr;

    // Descriptions begin further to the right, and may name other options.
    let rows = help.lines().filter(|line| line.len() - line.trim_start().len() <= 6).map(str::trim_start);
    let names =
        rows.flat_map(|row| row.split([' ', ',']).filter(|it| !it.is_empty()).take_while(|it| it.starts_with('-')));
    let options: BTreeSet<String> =
        names.filter(|it| it.starts_with("--") && !it.starts_with("---")).map(str::to_owned).collect();
    assert_eq!(completions(command, "--"), options, "{command:?}");

    let sections = help.split("\n\n").filter(|it| it.starts_with("Commands:") || it.starts_with("Tools ("));
    let rows = sections.flat_map(|section| section.lines().skip(1));
    let mut commands: Vec<&str> = rows.filter_map(|row| row.split_whitespace().next()).collect();
    // The names with `server-` only repeat other commands, and would hide the file server.properties.
    commands.retain(|name| !["help", "server-start", "server-stop"].contains(name));
    // The subcommands of Kafka's tools print the help of their tool.
    if let ([_], Some((_, list))) = (command, help.lines().next().and_then(|line| line.split_once("Commands: "))) {
        commands.extend(list.split(", "));
    }
    if commands.is_empty() {
        return 1;
    }
    assert_eq!(completions(command, ""), commands.iter().map(|name| (*name).to_owned()).collect(), "{command:?}");

    // The options of `run-class` are those of the JVM.
    commands.retain(|name| *name != "run-class");
    1 + commands.iter().map(|name| compare_with_help(&[command, &[name]].concat())).sum::<usize>()
}

#[test]
fn every_command_and_option_of_the_help_is_completed() {
    let compared = compare_with_help(&[]) + compare_with_help(&["cluster", "cluster-id"]);
    assert!(compared > 80, "{compared}");
}

#[test]
fn bash_completes_commands_and_options_and_leaves_files_to_readline() {
    let script = r#"eval "$("$0" completions bash)"
        complete -p milena
        for COMP_LINE; do COMP_POINT=${#COMP_LINE}; _milena "$0"; echo "${COMPREPLY[*]}"; done"#;
    let lines = [
        "milena doct",
        "milena topics --bootstrap-server a:1 --cre",
        "milena completions ",
        "milena topics --command-config ",
    ];
    let ran = run(command_of("/bin/bash").args(["-c", script, MILENA]).args(lines));
    let expected = "complete -o bashdefault -o default -F _milena milena\ndoctor\n--create\nbash fish zsh\n\n";
    assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), (expected, ""));
}
