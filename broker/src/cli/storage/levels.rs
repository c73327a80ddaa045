//! `--release-version` and `--feature`: the feature levels that a cluster begins with. The messages are those of
//! Kafka's `Formatter`.

use std::{collections::BTreeMap, fmt};

use milena_metadata::image::{
    ELIGIBLE_LEADER_REPLICAS_VERSION, KRAFT_VERSION, METADATA_VERSION, MILENA_VERSION, MILENA_VERSION_MAX,
};
use milena_metadata::record::{FeatureLevelRecord, Record};
use milena_metadata::upgrade::MILENA_VERSION_MIN;
use milena_tools::feature_versions::{FEATURES, LATEST, MetadataVersion};

/// The lowest `metadata.version` with eligible leader replicas.
const ELR_METADATA_VERSION: i16 = 23;

/// The levels of Kafka's features, and Milena's own if it was chosen.
#[derive(Debug)]
pub(super) struct Levels {
    version: MetadataVersion,
    features: BTreeMap<&'static str, i16>,
}

impl Levels {
    /// The levels of a release, changed by arguments of the form `name=level`.
    pub(super) fn new(version: MetadataVersion, arguments: &[String]) -> Result<Self, String> {
        let defaults = FEATURES.iter().map(|(name, needed)| (*name, version.default_level(needed)));
        let mut features: BTreeMap<_, _> = defaults.collect();
        for argument in arguments {
            let (name, level) = parse(argument)?;
            features.insert(name, level);
        }

        if features[ELIGIBLE_LEADER_REPLICAS_VERSION] > 0 && version.level < ELR_METADATA_VERSION {
            return Err(format!(
                "{ELIGIBLE_LEADER_REPLICAS_VERSION} could not be set to 1 because it depends on {METADATA_VERSION} \
                 level {ELR_METADATA_VERSION}"
            ));
        }
        // The quorum options determine `kraft.version`.
        features.remove(KRAFT_VERSION);
        Ok(Self { version, features })
    }

    fn all(&self) -> impl Iterator<Item = (&'static str, i16)> {
        let others = self.features.iter().map(|(name, level)| (*name, *level));
        [(METADATA_VERSION, self.version.level)].into_iter().chain(others)
    }

    /// A record for each level that differs from that of a cluster which was not formatted.
    pub(super) fn records(&self) -> Vec<Record> {
        let is_chosen = |(name, level): &(&str, i16)| highest(name).is_some_and(|(_, highest)| *level != highest);
        let record = |(name, feature_level): (&str, i16)| FeatureLevelRecord { name: name.into(), feature_level };
        self.all().filter(is_chosen).map(record).map(Record::FeatureLevel).collect()
    }
}

impl fmt::Display for Levels {
    /// As Kafka's `BootstrapMetadata`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let record = |(name, level)| {
            format!("ApiMessageAndVersion(FeatureLevelRecord(name='{name}', featureLevel={level}) at version 0)")
        };
        let records: Vec<String> = self.all().filter(|(_, level)| *level > 0).map(record).collect();
        let (records, level) = (records.join(", "), self.version.level);
        write!(f, "BootstrapMetadata(records=[{records}], metadataVersionLevel={level}, source=format command)")
    }
}

/// A feature with its highest level.
fn highest(name: &str) -> Option<(&'static str, i16)> {
    let of_kafka = FEATURES.iter().map(|(name, needed)| (*name, needed.len() as i16));
    let others = [(METADATA_VERSION, LATEST.level), (MILENA_VERSION, MILENA_VERSION_MAX)];
    of_kafka.chain(others).find(|(known, _)| *known == name)
}

fn parse(argument: &str) -> Result<(&'static str, i16), String> {
    let unreadable = |reason: &str| format!("Can't parse feature=level string {argument}: {reason}.");
    let (name, level) = argument.split_once('=').ok_or_else(|| unreadable("equals sign not found"))?;
    let (name, level) = (name.trim(), level.trim());
    let level: i16 = level.parse().map_err(|_| unreadable(&format!("unable to parse {level} as a short")))?;
    if name == METADATA_VERSION {
        return Err("Use --release-version instead of --feature metadata.version=X to avoid ambiguity.".to_owned());
    }

    let Some((name, highest)) = highest(name) else {
        let mut supported: Vec<&str> = FEATURES.iter().map(|(name, _)| *name).collect();
        supported.sort_unstable();
        return Err(format!("Unsupported feature: {name}. Supported features are: {}", supported.join(", ")));
    };
    if name == MILENA_VERSION && level < MILENA_VERSION_MIN {
        return Err(format!(
            "{name} must be at least {MILENA_VERSION_MIN}, because this release cannot run beside nodes that need a \
             lower level. Omit --feature {name}={level}"
        ));
    }
    if (0..=highest).contains(&level) {
        Ok((name, level))
    } else {
        Err(format!("No feature:{name} with feature level {level}"))
    }
}

#[cfg(test)]
mod tests {
    use milena_metadata::{MetadataImage, decide::formatted_records};

    use super::*;

    /// The levels of a cluster that was formatted so.
    fn cluster(release: &str, arguments: &[&str]) -> Result<String, String> {
        let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let records = Levels::new(MetadataVersion::parse_stable(release)?, &arguments)?.records();
        let image = MetadataImage::from_records(&formatted_records(&BTreeMap::new(), &records), 9, 1);
        Ok(image.features.iter().map(|(name, level)| format!("{name}={level}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_cluster_has_the_levels_of_its_release_and_of_the_arguments() {
        assert_eq!(cluster("3.9", &[]).unwrap(), "metadata.version=21 milena.version=10");
        assert!(cluster("4.3", &[]).unwrap().contains("metadata.version=30 milena.version=10 share.version=1"));
        assert!(cluster("4.4", &[]).unwrap().contains("metadata.version=33 milena.version=10 share.version=2"));
        assert_eq!(
            cluster("4.0", &["transaction.version=1", "milena.version=9"]).unwrap(),
            "group.version=1 metadata.version=25 milena.version=9 transaction.version=1"
        );
    }

    #[test]
    fn levels_that_do_not_exist_are_refused() {
        let refusal = |release, argument: &[&str]| cluster(release, argument).unwrap_err();
        assert_eq!(refusal("4.3", &["group.version=2"]), "No feature:group.version with feature level 2");
        assert!(refusal("4.3", &["milena.version=8"]).starts_with("milena.version must be at least 9,"));
        assert!(refusal("4.5-IV0", &[]).starts_with("Unknown metadata.version '4.5-IV0'."));
        assert!(refusal("3.9", &["eligible.leader.replicas.version=1"]).ends_with("metadata.version level 23"));
    }
}
