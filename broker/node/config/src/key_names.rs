//! Finds the intended key for a misspelt name.

use strsim::osa_distance;

use super::{broker_keys::broker_keys, key_classes};

/// Returns the known key that this name clearly means: the name differs only in case, in quotes, or in characters that
/// editors do not show. `None` if the name is already known, or matches no key.
pub(super) fn meant(name: &str) -> Option<String> {
    let bare = name.trim_matches(|char: char| !char.is_ascii() || char == '"' || char == '\'');
    let plain = bare.to_ascii_lowercase();
    (!key_classes::is_known(name) && key_classes::is_known(&plain)).then_some(plain)
}

/// The key that differs from this name by few letters: one of Kafka's, or ours for groups, which resembles two of them.
pub(super) fn nearest(name: &str) -> Option<&'static str> {
    let plain = name.to_ascii_lowercase().replace(['_', '-'], ".");
    let (distance, nearest) = broker_keys()
        .filter(|key| !key.internal)
        .map(|key| key.definition.name)
        .chain(crate::sasl_keys::OF_GROUPS)
        .map(|key| (osa_distance(&plain, key), key))
        .min()?;
    (distance <= 1 + plain.len() / 10).then_some(nearest)
}

/// The key that an option of the command line is probably about: `--log-dirs` and `--num.partitions`.
pub fn of_option(option: &str) -> Option<String> {
    let name = option.trim_start_matches('-').to_ascii_lowercase().replace(['_', '-'], ".");
    if key_classes::is_known(&name) { Some(name) } else { nearest(&name).map(str::to_owned) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_in_another_spelling_is_understood() {
        for (name, expected) in [
            ("Node.Id", Some("node.id")),
            ("LOG.DIRS", Some("log.dirs")),
            ("\"log.dirs\"", Some("log.dirs")),
            ("\u{ef}\u{bb}\u{bf}node.id", Some("node.id")),
            ("node.id\u{c2}\u{a0}", Some("node.id")),
            ("Zookeeper.Connect", Some("zookeeper.connect")),
            ("node.id", None),
            ("listener.name.INTERNAL.ssl.client.auth", None),
            ("node_id", None),
            ("//log.dirs", None),
            (";log.dirs", None),
            ("My.Own.Key", None),
        ] {
            assert_eq!(meant(name).as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn a_misspelt_key_has_a_nearest_one() {
        for (name, expected) in [
            ("listener", Some("listeners")),
            ("advertised.listener", Some("advertised.listeners")),
            ("num.partition", Some("num.partitions")),
            ("node_id", Some("node.id")),
            ("log.dris", Some("log.dirs")),
            ("log.retension.hours", Some("log.retention.hours")),
            ("auto.create.topic.enable", Some("auto.create.topics.enable")),
            ("sasl.oauthbearer.group.claim.name", Some("sasl.oauthbearer.groups.claim.name")),
            ("my.own.key", None),
            ("bootstrap.servers", None),
            ("", None),
        ] {
            assert_eq!(nearest(name), expected, "{name}");
        }
    }
}
