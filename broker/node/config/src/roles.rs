//! The rules that `process.roles` imposes on other keys: `KafkaConfig.validateValues` of 4.4.0, with its messages.
//!
//! Absent: what a broker must advertise (`listeners`).

use std::collections::BTreeMap;

use super::{ConfigError, ProcessRoles, values::Values};

/// Checks the members of the quorum, and whether every listener has a role to serve.
pub(super) fn check(
    roles: ProcessRoles,
    values: &Values,
    set: &BTreeMap<String, String>,
    listeners: &[String],
    controller_names: &[String],
) -> Result<(), ConfigError> {
    let require = |holds: bool, text: &str| if holds { Ok(()) } else { Err(ConfigError::Requirement(text.to_owned())) };
    let is_controllers = |name: &String| controller_names.contains(name);
    match roles {
        ProcessRoles { broker: true, controller: false } => require(
            !listeners.iter().any(is_controllers),
            "controller.listener.names must not contain a value appearing in the 'listeners' configuration when running \
             KRaft with just the broker role",
        )?,
        ProcessRoles { broker: false, controller: true } => {
            require(
                listeners.iter().all(is_controllers),
                "The listeners config must only contain KRaft controller listeners from controller.listener.names when \
                 process.roles=controller",
            )?;
            require(
                values
                    .optional_text("inter.broker.listener.name")
                    .is_none_or(|name| !is_controllers(&name.trim().to_uppercase())),
                "controller.listener.names must not contain an explicitly set inter.broker.listener.name configuration \
                 value when process.roles=controller'",
            )?;
        }
        _ => {}
    }
    check_voters(roles, values, set)
}

/// A controller must be one of the voters, and a broker without the controller role must not.
fn check_voters(roles: ProcessRoles, values: &Values, set: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    let voters = values.list("controller.quorum.voters");
    if voters.is_empty() {
        // A broker without the controller role needs the addresses of the controllers.
        return if roles.controller || set.contains_key("controller.quorum.bootstrap.servers") {
            Ok(())
        } else {
            Err(ConfigError::Invalid(
                "If using process.roles, either controller.quorum.bootstrap.servers must contain the set of bootstrap \
                 controllers or controller.quorum.voters must contain a parseable set of controllers."
                    .to_owned(),
            ))
        };
    }
    let node_id = values.int("node.id");
    let votes = |voter: &String| voter.split('@').next().and_then(|id| id.trim().parse().ok()) == Some(node_id);
    let is_voter = voters.iter().any(votes);
    if is_voter == roles.controller {
        return Ok(());
    }
    if set.contains_key("zookeeper.connect") && !set.contains_key("process.roles") {
        return Err(ConfigError::Invalid(
            "This file sets zookeeper.connect and controller.quorum.voters, but not process.roles, as during Kafka's \
             migration to KRaft. Finish or revert the migration with Kafka first"
                .to_owned(),
        ));
    }
    let ids = voters.iter().filter_map(|voter| voter.split('@').next()).collect::<Vec<_>>().join(", ");
    let (role, must) = if roles.controller {
        ("contains the 'controller' role", "must")
    } else {
        ("contains just the 'broker' role", "must not")
    };
    Err(ConfigError::Requirement(format!(
        "If process.roles {role}, the node id {node_id} {must} be included in the set of voters \
         controller.quorum.voters=Set({ids})"
    )))
}
