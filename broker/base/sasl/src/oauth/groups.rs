//! Reads the groups of a token. They are unknown if the token may lack one, because a DENY could name that one.

use milena_metadata::authorizer::OMITTED_IF_EMPTY;
use milena_protocol::principal::Groups;
use serde_json::Value;

use super::claim::Claim;
use crate::settings::{ConfigError, Settings};

/// The key that names the claim with the groups.
pub const GROUPS_CLAIM: &str = "sasl.oauthbearer.groups.claim.name";
const GROUPS_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 1_024;

/// Where the tokens of a listener have their groups.
#[derive(Debug)]
pub(crate) struct GroupsClaim {
    pub(super) claim: Claim,
    /// Whether a single string is a list with commas, and names are trimmed. Strimzi reads groups so.
    pub(super) has_commas: bool,
    /// Whether a token without the claim has no groups.
    is_omitted_if_empty: bool,
}

impl GroupsClaim {
    /// `None` if the key is not set.
    pub(super) fn configure(settings: Settings<'_>) -> Result<Option<Self>, ConfigError> {
        let Some(text) = settings.text(GROUPS_CLAIM) else { return Ok(None) };
        // A name that matches no claim would hide all groups. Only a URI may have dots, which suggest a path.
        let is_name = !text.contains(['"', '\'', ' ', '#']) && (text.contains(':') || !text.contains('.'));
        let claim = if text.starts_with(['$', '[']) { Claim::at(text) } else { is_name.then(|| Claim::named(text)) };
        let claim = claim.ok_or_else(|| {
            ConfigError(format!(
                "Invalid value {text} for configuration {GROUPS_CLAIM}: expected the name of a claim, or a path such \
                 as $.realm_access.roles or $['a.name']"
            ))
        })?;
        let flag = settings.text(OMITTED_IF_EMPTY).unwrap_or("false");
        let is_omitted_if_empty = flag.to_ascii_lowercase().parse().map_err(|_| {
            ConfigError(format!("Invalid value {flag} for configuration {OMITTED_IF_EMPTY}: expected true or false"))
        })?;
        Ok(Some(Self { claim, has_commas: false, is_omitted_if_empty }))
    }

    /// The groups in a token's claims, or why the token is refused.
    pub(super) fn read(&self, claims: &Value) -> Result<Groups, &'static str> {
        const MALFORMED: &str = "the claim with the token's groups is neither a string nor a list of strings";
        // OpenID Connect Core 5.6.2, and the two other signs that Microsoft Entra uses.
        let is_elsewhere = |name: &str| claims["_claim_names"].get(name).is_some();
        let is_set = |name: &str| !matches!(claims[name], Value::Null | Value::Bool(false));
        if is_elsewhere("groups")
            || is_elsewhere(self.claim.outermost())
            || is_set("hasgroups")
            || is_set("groups:src1")
        {
            return Ok(Groups::Unknown);
        }

        let names: Vec<&str> = match self.claim.value(claims) {
            None if self.claim.is_obstructed(claims) => return Err(MALFORMED),
            None | Some(Value::Null) if self.is_omitted_if_empty => Vec::new(),
            None | Some(Value::Null) => return Ok(Groups::Unknown),
            Some(Value::String(list)) if self.has_commas => list.split(',').collect(),
            Some(Value::String(name)) => vec![name],
            Some(Value::Array(items)) => items.iter().map(Value::as_str).collect::<Option<_>>().ok_or(MALFORMED)?,
            Some(_) => return Err(MALFORMED),
        };
        if names.len() > GROUPS_MAX || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err("the token has more than 2000 groups, or a group with more than 1024 bytes");
        }
        let names = names.into_iter().map(|name| if self.has_commas { name.trim() } else { name });
        Ok(names.filter(|name| !name.is_empty()).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(path: &str, claims: &Value) -> Result<Groups, &'static str> {
        GroupsClaim { claim: Claim::at(path).unwrap(), has_commas: false, is_omitted_if_empty: true }.read(claims)
    }

    #[test]
    fn each_string_is_one_group() {
        for (claims, expected) in [
            (json!({"groups": ["a", " b", "", "a"]}), &["a", " b"][..]),
            (json!({"groups": "CN=a,OU=b"}), &["CN=a,OU=b"]),
            (json!({"groups": null, "hasgroups": false}), &[]),
            (json!({"roles": ["a"], "_claim_names": {"address": "src1"}}), &[]),
        ] {
            assert_eq!(read("groups", &claims), Ok(expected.iter().copied().collect()), "{claims}");
        }
        assert!(read("$.realm.roles", &json!({"realm": {"roles": ["a"]}})).unwrap().contains("a"));
    }

    #[test]
    fn a_missing_claim_means_no_groups_only_if_the_key_says_so() {
        let read = |flag: &str| {
            let keys = [(GROUPS_CLAIM, "groups"), (OMITTED_IF_EMPTY, flag)];
            let keys = keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let claim = GroupsClaim::configure(Settings { keys: &keys, mechanism: None }).ok()??;
            Some([json!({}), json!({"groups": null}), json!({"groups": []})].map(|it| claim.read(&it).unwrap()))
        };
        assert_eq!(read(""), Some([Groups::Unknown, Groups::Unknown, Groups::NONE]));
        assert_eq!(read("True"), Some([Groups::NONE; 3]));
        assert_eq!(read("yes"), None);
    }

    #[test]
    fn a_token_that_leaves_groups_out_has_unknown_groups() {
        for claims in [
            json!({"roles": ["a"], "hasgroups": true}),
            json!({"roles": ["a"], "groups:src1": "https://provider.test"}),
            json!({"_claim_names": {"groups": "src1"}}),
            json!({"_claim_names": {"roles": "src1"}}),
        ] {
            assert_eq!(read("roles", &claims), Ok(Groups::Unknown), "{claims}");
        }
    }

    #[test]
    fn a_malformed_claim_is_refused() {
        for claims in [json!({"roles": ["a", 7]}), json!({"roles": [["a"]]}), json!({"roles": {"a": true}})] {
            assert!(read("roles", &claims).is_err(), "{claims}");
        }
        assert!(read("$.realm.roles", &json!({"realm": [{"roles": ["a"]}]})).is_err());
        assert_eq!(read("$.realm.roles", &json!({"realm": null})), Ok(Groups::NONE));
    }

    #[test]
    fn the_number_and_the_length_of_groups_are_bounded() {
        let many = |count: usize| json!({"groups": (0..count).map(|it| it.to_string()).collect::<Vec<_>>()});
        let long = |bytes: usize| json!({"groups": "x".repeat(bytes)});
        assert!(read("groups", &many(GROUPS_MAX)).unwrap().contains("1999"));
        assert!(read("groups", &long(NAME_BYTES_MAX)).is_ok());
        assert!(read("groups", &many(GROUPS_MAX + 1)).is_err() && read("groups", &long(NAME_BYTES_MAX + 1)).is_err());
    }
}
