//! The keys `mirror.*`. Their names are those of KIP-1279. All other keys of a mirror belong to its connections.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use milena_metadata::mirror::VALIDATION_FORCE;

use crate::acl_rules::AclRules;
use crate::patterns::{Patterns, check_meant, check_meant_for_topics, items};

/// What a mirror copies, and how fast.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `mirror.metadata.refresh.interval.ms`
    pub refresh_interval_ms: u64,
    /// `mirror.num.replica.fetchers`, at least 1.
    pub fetchers: u8,
    /// `mirror.replication.throttled.rate`, in bytes per second for each broker.
    pub throttled_rate: Option<u64>,
    /// `mirror.acl.include`
    pub acls: AclRules,
    /// `mirror.acl.force`: copy ACLs even if a DENY for a group does not apply in this cluster.
    pub(crate) forces_acls: bool,
    /// `mirror.schema.validation.force`: allow a cutover even if it ends the schema validation of a topic.
    pub may_end_validation: bool,
    pub(crate) topics_include: Patterns,
    pub(crate) topics_exclude: Patterns,
    pub(crate) properties_exclude: Patterns,
    groups_include: Patterns,
    groups_exclude: Patterns,
}

impl Default for Settings {
    fn default() -> Self {
        let patterns = |list: &str| Patterns::parse(list).expect("the defaults are valid");
        Self {
            refresh_interval_ms: 30_000,
            fetchers: 1,
            throttled_rate: None,
            acls: AclRules::default(),
            forces_acls: false,
            may_end_validation: false,
            topics_include: Patterns::default(),
            topics_exclude: patterns("__.*"),
            properties_exclude: Patterns::default(),
            groups_include: patterns(".*"),
            groups_exclude: Patterns::default(),
        }
    }
}

impl Settings {
    /// Reads the keys `mirror.*`, and refuses those that it does not know.
    pub fn parse(config: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut settings = Self::default();
        for (key, value) in config.iter().filter(|(key, _)| key.starts_with("mirror.")) {
            settings.set(key, value.trim()).map_err(|reason| format!("{key:.100}: {reason}"))?;
        }
        Ok(settings)
    }

    /// Whether the offsets of this group are copied.
    pub fn copies_group(&self, group: &str) -> bool {
        self.groups_include.includes(group) && !self.groups_exclude.excludes(group)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "mirror.topics.include" => self.topics_include = Patterns::parse(value)?,
            "mirror.topics.exclude" => self.topics_exclude = Patterns::parse(value)?,
            "mirror.groups.include" => self.groups_include = Patterns::parse(value)?,
            "mirror.groups.exclude" => self.groups_exclude = Patterns::parse(value)?,
            "mirror.topic.properties.exclude" => self.properties_exclude = Patterns::parse(value)?,
            "mirror.acl.include" => self.acls = AclRules::parse(value)?,
            "mirror.acl.force" => self.forces_acls = boolean(value)?,
            VALIDATION_FORCE => self.may_end_validation = boolean(value)?,
            "mirror.metadata.refresh.interval.ms" => self.refresh_interval_ms = number(value, 100..=86_400_000)?,
            "mirror.num.replica.fetchers" => self.fetchers = number(value, 1..=64)? as u8,
            "mirror.replication.throttled.rate" => {
                const NO_LIMIT: u64 = i64::MAX as u64;
                self.throttled_rate = Some(number(value, 1..=NO_LIMIT)?).filter(|rate| *rate < NO_LIMIT);
            }
            _ => return Err("unknown mirror config".to_owned()),
        }
        Ok(())
    }
}

/// The keys whose patterns fail [`check_meant`], each with a message. [`Settings::parse`] accepts them, because a mirror
/// keeps the values that it has.
pub fn misread_keys(config: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, String)> {
    config.iter().filter_map(|(key, value)| {
        let has_patterns = key.starts_with("mirror.") && (key.ends_with(".include") || key.ends_with(".exclude"));
        let mut patterns = if has_patterns { items(value) } else { Vec::new() };
        if key == "mirror.acl.include" {
            // The last field is a principal, and a certificate's subject may end with a quote.
            patterns = patterns.iter().flat_map(|rule| rule.trim_end_matches('"').splitn(5, ';')).collect();
        }
        let check = if key.starts_with("mirror.topics.") { check_meant_for_topics } else { check_meant };
        let reason = patterns.into_iter().find_map(|pattern| check(pattern).err())?;
        Some((key, format!("{key:.100}: {reason}")))
    })
}

fn boolean(value: &str) -> Result<bool, &'static str> {
    value.to_lowercase().parse().map_err(|_| "the value must be true or false")
}

fn number(value: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let number = value.parse::<u64>().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("the value must be a number from {} to {}", range.start(), range.end()))
}

/// Parses lines of the form `key=value`.
#[cfg(test)]
pub(crate) fn of_lines(lines: &str) -> Result<Settings, String> {
    let pairs = lines.lines().filter_map(|line| line.split_once('='));
    Settings::parse(&pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excluded_group_is_not_copied() {
        let settings = of_lines("mirror.groups.include=app.*\nmirror.groups.exclude=.*-test\nacks=1").unwrap();
        assert_eq!(["app", "app-test", "other"].map(|group| settings.copies_group(group)), [true, false, false]);
        assert!(Settings::default().copies_group("other"));
    }

    #[test]
    fn a_misread_pattern_is_found_and_still_parsed() {
        for (key, value, cause) in [
            ("mirror.topics.exclude", "__.*,payroll  # stays here", Some("comment")),
            ("mirror.topics.include", "a,\"b\",c", Some("quotes")),
            ("mirror.topics.exclude", "payroll#stays", Some("comment")),
            ("mirror.topics.exclude", "payroll // stays", Some("comment")),
            ("mirror.topics.exclude", "[\"payroll\"]", Some("quotes")),
            ("mirror.topics.exclude", "\u{201c}payroll\u{201d}", Some("quotes")),
            ("mirror.topics.include", "(?!pay)[a-z_.-]{9}, b", None),
            ("mirror.groups.exclude", "~a", Some("[~]")),
            ("mirror.topic.properties.exclude", "'a,b'", Some("quotes")),
            ("mirror.acl.include", "TOPIC;\"a\";READ", Some("quotes")),
            ("mirror.acl.include", "*;*;*;*;User:a # b", Some("comment")),
            ("mirror.acl.include", "*;*;*;*;User:CN=\"a\"", None),
            ("mirror.groups.include", "[~]a,b#c", None),
            ("ssl.key.password", "~a # b", None),
        ] {
            let config = [(key.to_owned(), value.to_owned())].into();
            let found = misread_keys(&config).next().map(|(_, message)| message);
            assert_eq!(found.is_some(), cause.is_some(), "{value}");
            assert!(found.unwrap_or_default().contains(cause.unwrap_or_default()), "{value}");
            Settings::parse(&config).unwrap();
        }
    }

    #[test]
    fn the_largest_rate_is_no_limit() {
        let rate = |value: i64| of_lines(&format!("mirror.replication.throttled.rate={value}")).unwrap().throttled_rate;
        assert_eq!([rate(5), rate(i64::MAX)], [Some(5), None]);
    }

    #[test]
    fn an_error_names_its_key() {
        for (key, value) in [
            ("mirror.topic.include", "a"),
            ("mirror.topics.include", "("),
            ("mirror.num.replica.fetchers", "0"),
            ("mirror.metadata.refresh.interval.ms", "soon"),
            ("mirror.acl.include", "QUEUE"),
        ] {
            assert!(of_lines(&format!("{key}={value}")).unwrap_err().starts_with(key), "{key}");
        }
    }
}
