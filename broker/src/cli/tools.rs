//! Kafka's other command line tools (`milena-tools`): `milena topics …` is `kafka-topics.sh …`, and so is a link to this
//! binary of that name.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    os::unix::fs::symlink,
    path::Path,
    process::ExitCode,
};

use milena_client::defaults;
use milena_config::{providers, read_client_properties};
use milena_tools::{PropertyRules, TOOLS, commands_of, tool_named};

use super::{fail, run_class, say, spelling, warn};

/// Scripts that are commands of their own, with these commands.
pub(super) const OTHER_SCRIPTS: [(&str, Option<&str>); 5] = [
    ("kafka-storage", Some("storage")),
    ("kafka-server-stop", Some("stop")),
    ("kafka-server-start", None),
    ("zookeeper-server-start", Some("zookeeper")),
    ("zookeeper-server-stop", Some("zookeeper-stop")),
];

/// Kafka has no scripts for these tools, so they get no links.
const WITHOUT_SCRIPT: [&str; 3] = ["recover-partitions", "schemas", "verify"];
/// Both a command of Milena and a tool of Kafka. Without a command of `kafka-cluster.sh`, it starts brokers.
const CLUSTER: &str = "cluster";

/// These tools need no broker, or may find it in a file or in a word without an option.
const WITHOUT_DEFAULT_SERVER: [&str; 5] =
    ["dump-log", "schemas", "e2e-latency", "producer-perf-test", "streams-application-reset"];

const PROPERTY_RULES: PropertyRules = PropertyRules {
    parse: |bytes| {
        let (keys, warning) = read_client_properties(bytes).map_err(|error| error.to_string())?;
        if let Some(warning) = warning {
            _ = writeln!(io::stderr(), "WARN {warning}");
        }
        Ok(keys)
    },
    resolve: |keys| providers::resolve(keys).map(drop).map_err(|error| error.to_string()),
};

/// The tool that a command line is for, and the arguments of the tool.
pub(super) fn meant(line: &[OsString]) -> Option<(&'static str, Vec<String>)> {
    let words: Vec<String> = line.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let (program, arguments) = words.split_first()?;
    let program = program.rsplit('/').next().unwrap_or_default();
    if let Some(tool) = program.starts_with("kafka-").then(|| tool_named(program)).flatten() {
        return Some((tool, arguments.to_vec()));
    }
    let (command, arguments) = arguments.split_first()?;
    if command == "help" {
        return Some((tool_named(arguments.first().filter(|name| *name != CLUSTER)?)?, vec!["--help".to_owned()]));
    }
    let is_for_brokers = || command == CLUSTER && !arguments.iter().any(|it| commands_of(CLUSTER).contains(&&**it));
    let tool = tool_named(command).filter(|_| !is_for_brokers())?;
    // Without any argument, Kafka's tools print their options.
    let needs_no_argument = matches!(tool, "verify" | "recover-partitions");
    // In these tools, `--broker-list` has ids instead of addresses.
    let lists_ids = |word: &str| matches!(tool, "log-dirs" | "reassign-partitions") && word.starts_with("--broker-l");
    let others: Vec<String> = arguments.iter().filter(|word| !lists_ids(word)).cloned().collect();
    let lacks_server = (needs_no_argument || !arguments.is_empty()) && !others.iter().any(|word| names_server(word));
    let is_script = command.starts_with("kafka-");
    let default = (lacks_server && !is_script && !WITHOUT_DEFAULT_SERVER.contains(&tool))
        .then(|| format!("--bootstrap-server={}", defaults::bootstrap_servers()));
    let has_own_default = !arguments.is_empty() && matches!(tool, "schemas" | "streams-application-reset");
    let login = if default.is_some() || has_own_default { login_of_dev(&others) } else { None };
    Some((tool, default.into_iter().chain(login).chain(arguments.iter().cloned()).collect()))
}

/// The option with the client config of `milena dev`, if that cluster has SASL or TLS. `None` if the arguments name
/// a server or a config file.
pub(super) fn login_of_dev(arguments: &[String]) -> Option<String> {
    let file = defaults::client_config()?;
    let is_secured = client_properties(&fs::read(&file).ok()?).ok()?.get("security.protocol")? != "PLAINTEXT";
    let names_file_or_url = |word: &str| {
        let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
        let is_abbreviation =
            name != "config" && ["command-config", "config-file", "url"].iter().any(|it| it.starts_with(name));
        word.starts_with('-') && (is_abbreviation || name.contains(".config"))
    };
    let has_choice = arguments.iter().any(|word| names_server(word) || names_file_or_url(word));
    (is_secured && !has_choice).then(|| format!("--command-config={file}"))
}

/// Whether a word may be an option that names a server, in any spelling that a tool accepts.
fn names_server(word: &str) -> bool {
    let name = word.trim_start_matches('-').split('=').next().unwrap_or_default();
    let is_abbreviation =
        ["bootstrap-server", "bootstrap-controller", "zookeeper"].iter().any(|it| it.starts_with(name));
    let is_broker_list = name.starts_with("broker-l") && "broker-list".starts_with(name);
    word.starts_with('-') && (is_abbreviation || is_broker_list) || word.starts_with("-b") || word.starts_with("-C")
}

/// Runs a tool.
pub(super) fn run(tool: &str, arguments: &[String]) -> ExitCode {
    let (exit_code, unknown) = milena_tools::run(tool, arguments, PROPERTY_RULES);
    if let Some(suggestion) = unknown.and_then(|unknown| spelling::for_tool(tool, &unknown)) {
        warn(&suggestion);
    }
    exit_code
}

/// Exports quarantined records.
pub(super) fn export(export: &milena_tools::Export) -> ExitCode {
    milena_tools::export(export, PROPERTY_RULES)
}

/// Reads the properties file of a client.
pub(super) fn client_properties(bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let mut keys = (PROPERTY_RULES.parse)(bytes)?;
    (PROPERTY_RULES.resolve)(&mut keys)?;
    Ok(keys)
}

/// The part of `milena help` about tools.
pub(super) fn help() -> String {
    let others = [
        ("server-start", "Start a broker; the same as running milena with no command"),
        ("server-stop", "The same as milena stop"),
        (run_class::NAME, run_class::PURPOSE),
    ];
    let lines = TOOLS
        .iter()
        .filter(|(name, _)| *name != CLUSTER)
        .chain(&others)
        .map(|(name, purpose)| format!("  {name:<26} {purpose}\n"));
    format!(
        "Tools (milena help <name> shows the options; all except recover-partitions, schemas and verify also run as \
         kafka-<name>.sh):\n{}",
        lines.collect::<String>()
    )
}

/// Makes a link to this binary for each of Kafka's scripts, with and without `.sh`.
pub(super) fn install_scripts(dir: &Path) -> ExitCode {
    let install = || -> io::Result<usize> {
        let binary = std::env::current_exe()?;
        fs::create_dir_all(dir)?;
        // Links beside the binary stay right when the folder is moved, as into a package.
        let binary = binary.strip_prefix(fs::canonicalize(dir)?).unwrap_or(&binary);
        let tools = TOOLS.iter().map(|(name, _)| *name).filter(|name| !WITHOUT_SCRIPT.contains(name));
        let tools = tools.chain([run_class::NAME]).map(|name| format!("kafka-{name}"));
        let others = OTHER_SCRIPTS.iter().map(|(name, _)| (*name).to_owned());
        let names: Vec<String> = tools.chain(others).flat_map(|name| [format!("{name}.sh"), name]).collect();
        for name in &names {
            let link = dir.join(name);
            if fs::symlink_metadata(&link).is_ok_and(|there| there.is_symlink()) {
                fs::remove_file(&link)?;
            }
            symlink(binary, &link).map_err(|error| io::Error::other(format!("{}: {error}", link.display())))?;
        }
        Ok(names.len())
    };
    match install() {
        Ok(links) => {
            say(&format!("Created {links} links in {}", dir.display()));
            ExitCode::SUCCESS
        }
        Err(error) => fail(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_is_found_by_the_name_of_the_program_or_the_first_word() {
        let meant = |line: &str| {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            meant(&words).map(|(tool, arguments)| format!("{tool} {}", arguments.join(" ")))
        };
        assert_eq!(meant("milena topics --list").as_deref(), Some("topics --bootstrap-server=localhost:9092 --list"));
        for option in ["--bootstrap-server a:1", "--boot=a:1", "-ba:1", "-C a:1", "--zookeeper a", "--broker-list a:1"]
        {
            assert_eq!(meant(&format!("milena topics {option}")), Some(format!("topics {option}")));
        }
        for (tool, option) in [("log-dirs", "--broker-list 1"), ("configs", "--broker-logger 1")] {
            let expected = format!("{tool} --bootstrap-server=localhost:9092 {option}");
            assert_eq!(meant(&format!("milena {tool} {option}")), Some(expected));
        }
        for line in ["milena kafka-topics --list", "/usr/bin/kafka-topics.sh --list", "kafka-topics --list"] {
            assert_eq!(meant(line).as_deref(), Some("topics --list"), "{line}");
        }
        assert_eq!(meant("milena help topics").as_deref(), Some("topics --help"));
        for line in ["milena", "milena help", "milena server.properties", "milena cluster --nodes 3", "kafka-storage x"]
        {
            assert_eq!(meant(line), None, "{line}");
        }
    }

    #[test]
    fn a_byte_order_mark_does_not_cost_a_client_its_first_key() {
        let text = "\u{feff}security.protocol=SSL\r\nclient.id=a\r\n";
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf_16] {
            assert_eq!(client_properties(bytes).unwrap()["security.protocol"], "SSL");
        }
    }

    #[test]
    fn links_are_replaced_and_files_are_not() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(install_scripts(dir.path()), ExitCode::SUCCESS);
        assert_eq!(install_scripts(dir.path()), ExitCode::SUCCESS);
        let link = dir.path().join("kafka-topics.sh");
        assert_eq!(fs::read_link(&link).unwrap(), std::env::current_exe().unwrap());
        fs::remove_file(&link).unwrap();
        fs::write(&link, "#!/bin/bash").unwrap();
        assert_eq!(install_scripts(dir.path()), ExitCode::FAILURE);
        assert_eq!(fs::read(&link).unwrap(), b"#!/bin/bash");
    }
}
