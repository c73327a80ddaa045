//! Which of the keys about SASL have an effect. `milena-sasl` reads them.

/// The keys for the groups in OAuth tokens. Kafka does not have them.
pub(super) const OF_GROUPS: [&str; 2] =
    [milena_sasl::oauth::GROUPS_CLAIM, milena_metadata::authorizer::OMITTED_IF_EMPTY];

/// Prefixes of the keys without effect, grouped by the reason that the warning gives.
const WITHOUT_EFFECT: [(&str, &[&str]); 4] = [
    (
        "the system's Kerberos library renews tickets from the keytab",
        &["sasl.kerberos.kinit.", "sasl.kerberos.min.time.", "sasl.kerberos.ticket."],
    ),
    ("Milena does not use an OAuth token's scope", &["sasl.oauthbearer.scope.claim.name"]),
    (
        "requests to an identity provider use fixed timeouts and renewal times",
        &["sasl.login.connect.", "sasl.login.read.", "sasl.login.refresh."],
    ),
    ("Milena logs in to an identity provider only with a client secret", &["sasl.oauthbearer.assertion."]),
];

/// Returns the SASL key in a name, without the prefixes for a listener and a mechanism.
pub(super) fn sasl_key(name: &str) -> Option<&str> {
    let name = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.')).map_or(name, |(_, key)| key);
    let mechanisms = ["plain.", "scram-sha-256.", "scram-sha-512.", "oauthbearer.", "gssapi."];
    let key = mechanisms.iter().find_map(|mechanism| name.strip_prefix(mechanism)).unwrap_or(name);
    let is_about_sasl = key.starts_with("sasl.") || key == "connections.max.reauth.ms";
    let is_known = super::broker_keys::broker_key(key).is_some() || OF_GROUPS.contains(&key);
    (is_about_sasl && is_known).then_some(key)
}

/// Why such a key has no effect.
pub(super) fn reason(key: &str) -> Option<&'static str> {
    WITHOUT_EFFECT
        .iter()
        .find(|(_, starts)| starts.iter().any(|start| key.starts_with(start)))
        .map(|(reason, _)| *reason)
}

/// Whether a SASL key has an effect in the node's file, but none as a dynamic config.
pub fn has_effect_only_in_file(name: &str) -> bool {
    !super::sasl::AT_NEXT_START.contains(&name) && sasl_key(name).is_some_and(|key| reason(key).is_none())
}
