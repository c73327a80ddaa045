//! The feature versions of Kafka 4.4.0 (`MetadataVersion`, `Feature`), as `kafka-storage.sh` and
//! `kafka-features.sh` show them.

/// A `metadata.version` with its name and level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataVersion {
    /// Such as `4.0-IV1`.
    pub name: &'static str,
    /// The number that identifies the version in records and requests.
    pub level: i16,
}

/// All versions, the lowest first. The last one is not stable yet.
const METADATA_VERSIONS: [&str; 28] = [
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2", "3.7-IV0", "3.7-IV1",
    "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0", "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0",
    "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0", "4.4-IV0", "4.4-IV1", "4.4-IV2", "4.5-IV0",
];
const LOWEST_LEVEL: i16 = 7;

/// The version that a new cluster gets.
pub const LATEST: MetadataVersion = MetadataVersion { name: "4.4-IV2", level: 33 };

/// The features other than `metadata.version`. For each feature level from 1, the list has the lowest
/// `metadata.version` level at which it is the default.
pub const FEATURES: [(&str, &[i16]); 6] = [
    ("kraft.version", &[21]),
    ("transaction.version", &[24, 24]),
    ("group.version", &[22]),
    ("eligible.leader.replicas.version", &[26]),
    ("share.version", &[28, 31]),
    ("streams.version", &[29]),
];

impl MetadataVersion {
    fn all() -> impl DoubleEndedIterator<Item = Self> {
        METADATA_VERSIONS.iter().enumerate().map(|(index, name)| Self { name, level: LOWEST_LEVEL + index as i16 })
    }

    /// The version of this level.
    pub fn of_level(level: i16) -> Option<Self> {
        Self::all().find(|version| version.level == level)
    }

    /// Parses `4.0-IV1`, or `4.0` for the last stable version of that release. A patch level is ignored.
    ///
    /// # Errors
    /// Kafka's message, if there is no such version.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_up_to(text, i16::MAX)
    }

    /// As [`Self::parse`], without the version that is not stable yet.
    ///
    /// # Errors
    /// Kafka's message, if there is no such version.
    pub fn parse_stable(text: &str) -> Result<Self, String> {
        Self::parse_up_to(text, LATEST.level)
    }

    fn parse_up_to(text: &str, level_max: i16) -> Result<Self, String> {
        let key = text.split('.').take(2).collect::<Vec<_>>().join(".");
        let known = || Self::all().filter(move |version| version.level <= level_max);
        let is_meant = |version: &Self| {
            let is_of_release = version.name.split('-').next() == Some(key.as_str());
            version.name == key || (is_of_release && version.level <= LATEST.level)
        };
        known().rfind(is_meant).ok_or_else(|| {
            let names: Vec<&str> = known().map(|version| version.name).collect();
            format!("Unknown metadata.version '{text}'. Supported metadata.version are: {}", names.join(", "))
        })
    }

    /// The level of a feature that a cluster of this version gets by default.
    pub fn default_level(self, needed: &[i16]) -> i16 {
        needed.iter().filter(|level| **level <= self.level).count() as i16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_stands_for_its_last_version() {
        for (text, level) in [("3.9", 21), ("3.5-IV1", 10), ("4.0", 25), ("4.3.1", 30), ("3.7.2", 19), ("4.4", 33)] {
            assert_eq!(MetadataVersion::parse(text).map(|version| version.level), Ok(level), "{text}");
        }
        assert!(MetadataVersion::parse("9.9").is_err());
        assert!(MetadataVersion::parse("3.5-IV9").is_err());
        assert_eq!(MetadataVersion::of_level(33), Some(LATEST));
    }

    #[test]
    fn an_unstable_version_is_known_only_by_its_full_name() {
        assert_eq!(MetadataVersion::parse("4.5-IV0").map(|version| version.level), Ok(34));
        assert!(MetadataVersion::parse("4.5").unwrap_err().ends_with("4.4-IV2, 4.5-IV0"));
        assert!(MetadataVersion::parse_stable("4.5-IV0").unwrap_err().ends_with("4.4-IV1, 4.4-IV2"));
    }
}
