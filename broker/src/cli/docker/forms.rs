//! The two forms of a variable, and how the original images treat each.
//!
//! bitnami's image reads `KAFKA_CFG_X`, a few `KAFKA_X`, and no variable at all beside its file. The others read only `KAFKA_X`.
//! Milena reads both. So it refuses a variable that had no effect before and would now let clients in or remove records.

use milena_config::{environment, properties};
use milena_controller::METADATA_DIRECTORY;

use super::{log_dirs, setup::Setup};

const CFG: &str = "KAFKA_CFG_";

/// Deprecated variables of bitnami's image, each with its current name.
const OLDER_NAMES: [(&str, &str); 6] = [
    ("KAFKA_BROKER_USER", "KAFKA_CLIENT_USERS"),
    ("KAFKA_BROKER_PASSWORD", "KAFKA_CLIENT_PASSWORDS"),
    ("KAFKA_LOGS_DIRS", "KAFKA_CFG_LOG_DIRS"),
    ("KAFKA_MAX_MESSAGE_BYTES", "KAFKA_CFG_MESSAGE_MAX_BYTES"),
    ("KAFKA_SEGMENT_BYTES", "KAFKA_CFG_LOG_SEGMENT_BYTES"),
    ("KAFKA_ZOOKEEPER_CONNECT_TIMEOUT_MS", "KAFKA_CFG_ZOOKEEPER_CONNECTION_TIMEOUT_MS"),
];

/// The keys among those that [`is_critical`] for which bitnami's image also reads `KAFKA_X`.
const READ_IN_BOTH_FORMS: [&str; 5] =
    ["listeners", "listener.security.protocol.map", "log.dirs", "log.retention.bytes", "log.retention.hours"];

/// Whether a key controls access, the log dirs, or retention.
fn is_critical(key: &str) -> bool {
    const ENDINGS: [&str; 8] = [
        "allow.everyone.if.no.acl.found",
        "authorizer.class.name",
        "cleanup.policy",
        "principal.mapping.rules",
        "principal.to.local.rules",
        "sasl.jaas.config",
        "ssl.client.auth",
        "super.users",
    ];
    let is_retention = ["ms", "minutes", "hours"].iter().any(|unit| key.strip_prefix("log.retention.") == Some(unit));
    is_retention
        || READ_IN_BOTH_FORMS.contains(&key)
        || key == "metadata.log.dir"
        || key.contains("ssl.truststore.")
        || ENDINGS.iter().any(|ending| key.ends_with(ending))
}

/// Renames bitnami's deprecated variables to their current names.
pub(super) fn rename(setup: &mut Setup) -> Result<(), String> {
    if !setup.is_for_bitnami() {
        return Ok(());
    }
    for (older, name) in OLDER_NAMES {
        let Some(value) = setup.variable(older).map(str::to_owned) else { continue };
        if name == "KAFKA_CFG_LOG_DIRS" && setup.variable("KAFKA_LOG_DIRS").is_none() {
            check_leaves_no_data(setup, older, &value)?;
        }
        setup.variables.remove(older);
        setup.variables.insert(name.to_owned(), value);
    }
    Ok(())
}

/// Release 0.6.0 did not know the older name, and has kept the node's data elsewhere.
fn check_leaves_no_data(setup: &Setup, name: &str, dirs: &str) -> Result<(), String> {
    let earlier = log_dirs::known_dirs().into_iter().chain(setup.list("log.dirs"));
    for earlier_dir in earlier.filter(|earlier_dir| !dirs.split(',').any(|dir| dir.trim() == *earlier_dir)) {
        if setup.find(&format!("{earlier_dir}/{METADATA_DIRECTORY}"))?.is_some() {
            return Err(format!(
                "{earlier_dir} contains this node's data, but {name} is set to {dirs}. {}",
                log_dirs::REMEDY
            ));
        }
    }
    Ok(())
}

/// Reads the values as a properties file would: the images write them into one.
pub(super) fn unescape(setup: &mut Setup) -> Result<(), String> {
    for (name, value) in setup.variables.iter_mut().filter(|(_, value)| value.contains('\\')) {
        // A node of release 0.6.0 has its data under the name as it is written.
        if environment::key(name, value).is_none_or(|key| key.ends_with("log.dirs") || key.ends_with("log.dir")) {
            continue;
        }
        // A line end without a backslash stays in the value. Kafka would lose what follows.
        let is_continued = |line: &str| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
        let line = |line: &str| format!("{line}{}", if is_continued(line) { "\n" } else { "\\n" });
        let text = format!("key={}", value.lines().map(line).collect::<String>());
        let entries = properties::entries(&text.encode_utf16().collect::<Vec<_>>());
        let entry =
            entries.map_err(|_| format!("{name} has a malformed \\u escape. Write \\\\ for a backslash"))?.pop();
        entry.map_or(String::new(), |entry| entry.value).trim_end_matches('\n').clone_into(value);
    }
    Ok(())
}

/// Refuses a critical key if the original image would have given it another value.
pub(super) fn check(setup: &Setup) -> Result<(), String> {
    let keys =
        setup.variables.iter().filter_map(|(name, value)| Some((name, environment::key(name, value)?, value.trim())));
    let keys: Vec<_> = keys.collect();
    let has_plain_form = keys.iter().any(|(name, ..)| !name.starts_with(CFG));

    for (name, key, value) in keys.iter().filter(|(_, key, _)| is_critical(key)) {
        // The values of other keys may be secrets.
        let with = |name: &str, value: &str| {
            if key.trim_start_matches("metadata.").starts_with("log.") && !value.is_empty() {
                format!("{name}={value}")
            } else {
                name.to_owned()
            }
        };
        if let Some(file) = setup.file_of_bitnami() {
            let of_file = setup.key_of_file(key).unwrap_or_default();
            if of_file == *value {
                continue;
            }
            let (name, key) = (with(name, value), with(key, of_file));
            return Err(format!(
                "The variable {name} differs from {key} in the file {}. The Bitnami image would use only the file. \
                 Remove the variable, or change the file",
                file.display()
            ));
        }

        if let Some((other, _, others)) = keys.iter().find(|(other, it, _)| other != name && it == key) {
            if others == value {
                continue;
            }
            let (name, other) = (with(name, value), with(other, others));
            return Err(format!(
                "{name} and {other} set {key} to different values, and Kafka images disagree on which variable takes \
                 precedence. Remove one of the variables"
            ));
        }

        let rest = name.strip_prefix(CFG).or(name.strip_prefix("KAFKA_")).unwrap_or(name);
        let (was_ignored, image, meant) = if setup.is_for_bitnami() {
            (!name.starts_with(CFG) && !READ_IN_BOTH_FORMS.contains(&&**key), "bitnami's image", CFG)
        } else {
            (name.starts_with(CFG) && has_plain_form, "the images other than bitnami's", "KAFKA_")
        };
        // The search for data decides about the log dirs.
        if was_ignored && key != "log.dirs" && !is_harmless(key, value) {
            let name = with(name, value);
            return Err(format!(
                "The variable {name} sets {key}, but {image} would ignore a variable with this name. Remove the \
                 variable, or rename it to {meant}{rest}"
            ));
        }
    }
    Ok(())
}

/// Whether a value is safe to apply: it grants no access and shortens no retention.
fn is_harmless(key: &str, value: &str) -> bool {
    matches!(value, "" | "-1" | "false" | "required") || key == "authorizer.class.name"
}
