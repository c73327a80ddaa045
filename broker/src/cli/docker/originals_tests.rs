//! Compares the outcome with what the entry scripts of the original images made of the same variables and files.
//!
//! `tests/data/images` has their recorded results, and the list of our deviations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use milena_config::{given, of_listener};

use regex::Regex;

use super::{bitnami::named_jaas_file, translate};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/images");

type Keys = BTreeMap<String, String>;

#[derive(serde::Deserialize)]
struct Case {
    name: String,
    variables: Keys,
    files: Keys,
    properties: Keys,
    /// The text of the file that `KAFKA_OPTS` names.
    jaas_file: Option<String>,
    scram_users: Vec<String>,
}

/// Lists the listeners, logins, ACL settings and retention of a configuration.
fn facts(keys: &Keys, jaas_file: Option<&str>, scram_users: &[String]) -> BTreeSet<String> {
    let value = |keys: &Keys, key: &str, default: &str| keys.get(key).map_or(default, |it| it.trim()).to_owned();
    let user = Regex::new(r#"user_(\S+?)="([^"]*)""#).unwrap();
    let map = value(keys, "listener.security.protocol.map", "");
    let mut facts = BTreeSet::new();

    for listener in value(keys, "listeners", "PLAINTEXT://:9092").split(',') {
        let (name, port) = (listener.split(':').next().unwrap().trim(), listener.rsplit(':').next().unwrap());
        let protocol =
            map.split(',').find_map(|entry| entry.trim().strip_prefix(name)?.strip_prefix(':')).unwrap_or(name);
        let own = of_listener(keys, name);
        let client_auth = if protocol == "SSL" { value(&own, "ssl.client.auth", "none") } else { String::new() };
        facts.insert(format!("listener {name} {protocol} {port} {client_auth}").trim().to_owned());

        let mechanisms = value(&own, "sasl.enabled.mechanisms", "GSSAPI");
        for mechanism in mechanisms.split(',').map(str::trim).filter(|_| protocol.starts_with("SASL")) {
            let text =
                own.get("plain.sasl.jaas.config").map(String::as_str).or(jaas_file).filter(|_| mechanism == "PLAIN");
            let plain =
                user.captures_iter(text.unwrap_or_default()).map(|found| format!("PLAIN:{}:{}", &found[1], &found[2]));
            let scram = scram_users.iter().filter(|user| user.starts_with(mechanism)).cloned();
            facts.extend(plain.chain(scram).map(|login| format!("login {name} {login}")));
        }
    }

    let units = [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];
    let ms = units.iter().find_map(|(key, ms)| Some(keys.get(*key)?.trim().parse::<i64>().unwrap() * ms));
    facts.insert(format!("retention.ms {}", ms.unwrap_or(604_800_000).max(-1)));
    for (key, default) in [
        ("log.retention.bytes", "-1"),
        ("authorizer.class.name", ""),
        ("allow.everyone.if.no.acl.found", "false"),
        ("super.users", ""),
    ] {
        facts.insert(format!("{key} {}", value(keys, key, default)));
    }
    facts
}

/// Our facts, or the refusal.
fn ours(case: &Case, root: &Path) -> Result<BTreeSet<String>, String> {
    fs::create_dir_all(root.join("opt/kafka")).unwrap();
    fs::create_dir_all(root.join("opt/bitnami")).unwrap();
    std::os::unix::fs::symlink("../kafka", root.join("opt/bitnami/kafka")).unwrap();
    for (file, text) in &case.files {
        let file = root.join(&file[1..]);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    let setup = translate(case.variables.clone().into_iter(), root)?;
    let jaas_file = named_jaas_file(&setup).and_then(|file| setup.read(file).ok());
    let users = setup.extras.scram_users.iter();
    let users: Vec<_> =
        users.map(|(scram, user)| format!("{}:{}:{}", scram.name(), user.name, user.password)).collect();
    Ok(facts(&given(&setup.sources()).unwrap(), jaas_file.as_deref(), &users))
}

#[test]
fn only_the_listed_deviations_from_the_original_images_exist() {
    let mut found = String::new();
    for image in ["apache", "bitnami-3.3", "bitnami-3.7", "bitnami-4.0", "confluent", "wurstmeister"] {
        for line in fs::read_to_string(format!("{DATA}/{image}.jsonl")).unwrap().lines() {
            let (case, root): (Case, _) = (serde_json::from_str(line).unwrap(), tempfile::tempdir().unwrap());
            let theirs = facts(&case.properties, case.jaas_file.as_deref(), &case.scram_users);
            let deviations: Vec<String> = match ours(&case, root.path()) {
                Err(refusal) => {
                    vec![format!(
                        "refused for {}",
                        refusal.split([' ', '=']).find(|word| word.contains(['_', '/'])).unwrap()
                    )]
                }
                Ok(ours) => {
                    // A login that we lack opens nothing.
                    let lacked = theirs.difference(&ours).filter(|fact| !fact.starts_with("login"));
                    ours.difference(&theirs)
                        .map(|fact| format!("+{fact}"))
                        .chain(lacked.map(|fact| format!("-{fact}")))
                        .collect()
                }
            };
            if !deviations.is_empty() {
                writeln!(found, "{image} {}: {}", case.name, deviations.join("; ")).unwrap();
            }
        }
    }

    let listed = fs::read_to_string(format!("{DATA}/deviations.txt")).unwrap();
    let listed: BTreeSet<&str> = listed.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let found: BTreeSet<&str> = found.lines().collect();
    let [new, gone] = [&found - &listed, &listed - &found].map(|lines| Vec::from_iter(lines).join("\n"));
    assert!(new.is_empty() && gone.is_empty(), "not listed:\n{new}\nno longer true:\n{gone}");
}
