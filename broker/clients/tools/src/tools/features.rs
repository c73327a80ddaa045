//! `kafka-features.sh` (`org.apache.kafka.tools.FeatureCommand`).

use std::collections::BTreeMap;

use kafka_protocol::messages::ApiVersionsResponse;
use milena_client::{
    Client, Error, To,
    features::{self, UpgradeType},
};

use crate::{
    feature_versions::{FEATURES, LATEST, MetadataVersion},
    options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 9] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    value(&["node-id"], "number", "describe: the node to query."),
    value(
        &["feature"],
        "name=level",
        "The feature and its new level, as name=level. For the disable command, give only the name. May be repeated.",
    ),
    value(&["release-version"], "version", "Set all features to the levels of this release, such as 4.4."),
    value(&["metadata"], "version", "Deprecated: the new metadata.version, such as 4.4-IV2."),
    flag(&["unsafe"], "Downgrade even if metadata is lost."),
    flag(&["dry-run"], "Only check whether the change is possible."),
];

pub(super) const COMMANDS: [&str; 6] =
    ["describe", "upgrade", "downgrade", "disable", "version-mapping", "feature-dependencies"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = format!("This tool manages feature flags in Kafka. Commands: {}", COMMANDS.join(", "));
    let options = Options::parse_with_commands(&purpose, &OPTIONS, arguments)?;
    let command = options.command(&COMMANDS)?;
    match command {
        "version-mapping" => shell.say(mapping(options.value("release-version")?.unwrap_or(LATEST.name))?),
        "feature-dependencies" => {
            for feature in options.values("feature") {
                shell.say(dependencies(feature)?);
            }
        }
        "describe" => {
            let node = match options.parsed::<i32>("node-id")? {
                Some(id @ ..0) => return Err(End::failed(format!("Invalid node id {id}: must be non-negative."))),
                Some(id) => To::Node(id),
                None => To::Any,
            };
            let mut client = shell.client_of_either(&options)?;
            let response = client.operation("describeFeatures", async |client| client.api_versions(node).await).await?;
            shell.say(described(&response));
        }
        _ => {
            let mut client = shell.client_of_either(&options)?;
            if options.has("metadata") {
                shell.say(" `metadata` flag is deprecated and may be removed in a future release.");
            }
            let changes = changes(command, &options)?;
            let update = Update { command, dry_run: options.has("dry-run"), changes };
            let errors = update.run(&mut client, options.has("unsafe")).await;
            for line in &update.lines(&errors) {
                shell.say(line);
            }
            if !errors.is_empty() {
                let message = format!("{} out of {} operation(s) failed.", errors.len(), update.changes.len());
                return Err(End::failed(message));
            }
        }
    }
    Ok(())
}

fn level(feature: &str, level: i16) -> String {
    if feature != "metadata.version" {
        return level.to_string();
    }
    MetadataVersion::of_level(level).map_or_else(|| format!("UNKNOWN {level}"), |version| version.name.to_owned())
}

fn described(response: &ApiVersionsResponse) -> String {
    let epoch = match response.finalized_features_epoch {
        ..0 => "-".to_owned(),
        epoch => epoch.to_string(),
    };
    let mut lines: Vec<String> = response
        .supported_features
        .iter()
        .map(|feature| {
            let name = &*feature.name;
            let finalized = response.finalized_features.iter().find(|it| it.name == feature.name);
            let finalized = finalized.map_or(0, |feature| feature.max_version_level);
            format!(
                "Feature: {name:<40}  SupportedMinVersion: {:<15}  SupportedMaxVersion: {:<15}  \
                 FinalizedVersionLevel: {:<15}  Epoch: {epoch}",
                level(name, feature.min_version),
                level(name, feature.max_version),
                level(name, finalized)
            )
        })
        .collect();
    lines.sort();
    lines.join("\n")
}

fn mapping(release: &str) -> Result<String, End> {
    let version = MetadataVersion::parse(release).map_err(End::failed)?;
    let features = FEATURES.iter().map(|(name, needed)| format!("\n{name}={}", version.default_level(needed)));
    Ok(format!("metadata.version={} ({release}){}", version.level, features.collect::<String>()))
}

fn dependencies(feature: &str) -> Result<String, End> {
    let (name, level) = name_and_level(feature)?;
    if name == "metadata.version" {
        let version = MetadataVersion::of_level(level);
        let version = version.ok_or_else(|| End::failed(format!("Unknown metadata.version {level}")))?;
        return Ok(format!("{name}={level} ({}) has no dependencies.", version.name));
    }
    let Some((_, levels)) = FEATURES.iter().find(|(known, _)| *known == name) else {
        return Err(End::failed(format!("Unknown feature: {name}")));
    };
    if usize::try_from(level).map_or(true, |level| level > levels.len()) {
        return Err(End::failed(format!("No feature:{name} with feature level {level}")));
    }
    if name == "eligible.leader.replicas.version" && level == 1 {
        return Ok(format!("{name}={level} requires:\n    metadata.version=23 (4.0-IV1)"));
    }
    Ok(format!("{name}={level} has no dependencies."))
}

fn name_and_level(text: &str) -> Result<(String, i16), End> {
    let refuse = |why: &str| End::failed(format!("Can't parse feature=level string {text}: {why}"));
    let (name, level) = text.split_once('=').ok_or_else(|| refuse("equals sign not found."))?;
    let level = level.trim();
    let number = level.parse().map_err(|_| refuse(&format!("unable to parse {level} as a short.")))?;
    Ok((name.trim().to_owned(), number))
}

/// Features with their new levels.
type Changes = BTreeMap<String, i16>;

fn changes(command: &str, options: &Options) -> Result<Changes, End> {
    let mut changes = Changes::new();
    let (metadata, release) = (options.value("metadata")?, options.value("release-version")?);
    let features = options.values("feature");
    if let Some(release) = release {
        if metadata.is_some() || !features.is_empty() {
            return Err(End::failed("Can not specify `release-version` with other feature flags."));
        }
        let version = MetadataVersion::parse(release).map_err(End::failed)?;
        let levels = FEATURES.iter().map(|(name, needed)| ((*name).to_owned(), version.default_level(needed)));
        changes.extend(levels.filter(|(_, level)| command != "upgrade" || *level > 0));
        changes.insert("metadata.version".to_owned(), version.level);
    }
    if let Some(metadata) = metadata {
        let version = MetadataVersion::parse(metadata).map_err(End::failed)?;
        changes.insert("metadata.version".to_owned(), version.level);
    }
    for feature in features {
        let (name, level) = if command == "disable" { (feature.to_owned(), 0) } else { name_and_level(feature)? };
        if changes.insert(name.clone(), level).is_some() {
            return Err(End::failed(format!("Feature {name} was specified more than once.")));
        }
    }
    if changes.is_empty() {
        return Err(End::failed(format!("You must specify at least one feature to {command}")));
    }
    Ok(changes)
}

struct Update<'a> {
    command: &'a str,
    dry_run: bool,
    changes: Changes,
}

impl Update<'_> {
    /// Sends the update, and returns the error of each feature that was not changed.
    async fn run(&self, client: &mut Client, is_unsafe: bool) -> BTreeMap<String, Error> {
        let upgrade_type = match (self.command, is_unsafe) {
            ("upgrade", _) => UpgradeType::Upgrade,
            (_, false) => UpgradeType::SafeDowngrade,
            (_, true) => UpgradeType::UnsafeDowngrade,
        };
        let attempt =
            async |client: &mut Client| features::update(client, &self.changes, upgrade_type, self.dry_run).await;
        let errors = client.operation("updateFeatures", attempt).await;
        errors.unwrap_or_else(|error| self.changes.keys().map(|name| (name.clone(), error.clone())).collect())
    }

    fn lines(&self, errors: &BTreeMap<String, Error>) -> Vec<String> {
        let Self { command, dry_run, changes } = self;
        let line = |(name, level): (&String, &i16)| {
            let is_off = *command == "disable";
            if let Some(error) = errors.get(name) {
                let what = if is_off { format!("disable {name}") } else { format!("{command} {name} to {level}") };
                return format!("{} not {what}. {error}", if *dry_run { "Can" } else { "Could" });
            }
            let what = if is_off { "disabled.".to_owned() } else { format!("{command}d to {level}.") };
            format!("{name} {} {what}", if *dry_run { "can be" } else { "was" })
        };
        changes.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use milena_client::ResponseError;

    use super::*;

    fn changes_of(command: &str, line: &str) -> Result<Changes, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        changes(command, &Options::parse("", &OPTIONS, &words).unwrap()).map_err(|end| end.stderr)
    }

    #[test]
    fn a_release_sets_all_features() {
        let changes = changes_of("upgrade", "--release-version 4.0").unwrap();
        assert_eq!(changes["metadata.version"], 25);
        assert_eq!(changes["transaction.version"], 2);
        assert!(!changes.contains_key("share.version"));
        assert_eq!(changes_of("downgrade", "--release-version 4.0").unwrap()["share.version"], 0);
        assert_eq!(changes_of("upgrade", "--release-version 4.3").unwrap()["share.version"], 1);
        assert_eq!(changes_of("upgrade", "--release-version 4.4").unwrap()["share.version"], 2);
    }

    #[test]
    fn wrong_features_are_refused() {
        for (line, message) in [
            ("upgrade", "You must specify at least one feature to upgrade"),
            ("--feature a", "Can't parse feature=level string a: equals sign not found."),
            ("--feature a=b", "Can't parse feature=level string a=b: unable to parse b as a short."),
            ("--feature a=1 --feature a=2", "Feature a was specified more than once."),
        ] {
            assert_eq!(changes_of("upgrade", line).unwrap_err(), message);
        }
    }

    #[test]
    fn the_outcome_is_a_line_for_each_feature() {
        let changes = Changes::from([("a".to_owned(), 1), ("b".to_owned(), 2)]);
        let errors = BTreeMap::from([("b".to_owned(), Error::new(ResponseError::InvalidRequest, Some("why")))]);
        let upgrade = Update { command: "upgrade", dry_run: false, changes: changes.clone() };
        assert_eq!(upgrade.lines(&errors), ["a was upgraded to 1.", "Could not upgrade b to 2. why"]);
        let disable = Update { command: "disable", dry_run: true, changes };
        assert_eq!(disable.lines(&errors), ["a can be disabled.", "Can not disable b. why"]);
    }

    #[test]
    fn levels_follow_from_releases() {
        assert!(mapping("4.3").unwrap().starts_with("metadata.version=30 (4.3)\nkraft.version=1\n"));
        assert_eq!(dependencies("group.version=1").unwrap(), "group.version=1 has no dependencies.");
        assert!(dependencies("group.version=7").is_err());
    }
}
