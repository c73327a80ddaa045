//! `authorizer.class.name` and the two keys of Kafka's own authorizer. All three are read at the start only.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use milena_metadata::authorizer::Authorizer;
use milena_protocol::principal::Principal;

use super::ConfigError;

const CLASS: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
/// Earlier authorizers with the same rules, which kept their ACLs in ZooKeeper.
const WITH_ZOOKEEPER: [&str; 2] =
    ["kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"];

/// Returns the configured authorizer, if any.
pub(super) fn read(
    set: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> Result<Option<Arc<Authorizer>>, ConfigError> {
    let value = |key: &str| set.get(key).map_or("", |value| value.trim());
    let class = value(CLASS);
    if class.is_empty() {
        let unused: Vec<_> = [ALLOW_EVERYONE, SUPER_USERS].into_iter().filter(|key| set.contains_key(*key)).collect();
        if !unused.is_empty() {
            warnings.push(format!(
                "these keys are accepted without effect, since {CLASS} is not set: {}",
                unused.join(", ")
            ));
        }
        return Ok(None);
    }
    if WITH_ZOOKEEPER.contains(&class) {
        warnings.push(format!(
            "{CLASS}={class} is treated as {STANDARD}, which stores ACLs in the cluster metadata: ACLs in ZooKeeper \
             are read only when Milena adopts Kafka's data during a migration"
        ));
    } else if class != STANDARD {
        let reason = format!("a Java authorizer cannot run in this broker; use the built-in {STANDARD}");
        return Err(ConfigError::NotSupported { key: CLASS.to_owned(), value: class.to_owned(), reason });
    }
    // Semicolons separate the users, because the names of certificates contain commas.
    let users = value(SUPER_USERS).split(';').map(str::trim).filter(|user| !user.is_empty());
    let super_users = users.map(|user| {
        Principal::parse(user).ok_or_else(|| {
            let reason = format!("expected a string in format principalType:principalName but got {user}");
            ConfigError::invalid_value(SUPER_USERS, value(SUPER_USERS), &reason)
        })
    });
    let super_users: BTreeSet<Principal> = super_users.collect::<Result<_, _>>()?;
    if let Some(group) = super_users.iter().find(|principal| principal.principal_type() == "Group") {
        warnings.push(format!("{group} in {SUPER_USERS} has no effect, since a group never makes a super user"));
    }
    Ok(Some(Arc::new(Authorizer {
        super_users,
        allow_everyone_if_no_acl_found: value(ALLOW_EVERYONE).eq_ignore_ascii_case("true"),
    })))
}
