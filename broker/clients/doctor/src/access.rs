//! Checks that the client has the ACLs that a producer, a consumer or an admin tool needs.

use std::collections::BTreeMap;

use milena_client::{Client, Error, ResponseError, Settings, To, access, transactions};

use crate::{
    CLIENT_ID,
    cluster::Application,
    kinds,
    report::{Observations, Report, tool, word},
};

/// Bits of the authorized operations (KIP-430).
const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const DESCRIBE: i32 = 1 << 8;
const DESCRIBE_CONFIGS: i32 = 1 << 10;

/// A client's permissions on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TopicAccess {
    /// The client may not describe the topic, so its existence is unknown.
    Hidden,
    Missing,
    Operations(i32),
}

/// Checks each topic, each group and the transactional id. Removes the groups that the client may not use.
pub(crate) async fn examine(client: &mut Client, principal: &str, application: &mut Application, report: &mut Report) {
    let (mut seen, mut gaps) = (Observations::default(), Vec::new());
    for topic in &application.topics {
        match topic_access(client, topic).await {
            Ok(access) => judge_topic(&mut seen, principal, topic, access),
            Err(error) => gaps.push(format!("topic {topic}: {error}")),
        }
    }

    for group in std::mem::take(&mut application.groups) {
        match access::may_read_group(client, &group, CLIENT_ID).await {
            Ok(true) => application.groups.push(group),
            Ok(false) => {
                let commands = [allow(principal, "Read", "group", &group), matching("group", &group)];
                seen.add(&kinds::GROUP_DENIED, format!("Read on group {group} is denied to {principal}"), commands);
            }
            Err(error) => gaps.push(format!("group {group}: {error}")),
        }
    }

    if let Some(id) = application.text("transactional.id") {
        match may_describe_transactions(client, id).await {
            Ok(true) => {}
            Ok(false) => {
                let evidence = format!("Describe and Write on transactional id {id} are denied to {principal}");
                seen.add(
                    &kinds::TRANSACTIONAL_ID_DENIED,
                    evidence,
                    [allow(principal, "Write", "transactional-id", id)],
                );
            }
            Err(error) => gaps.push(format!("transactional id {id}: {error}")),
        }
    }
    report.add("permissions", seen.findings(), gaps);
}

/// Checks the permissions that an admin tool, such as the doctor, needs on the cluster.
pub(crate) async fn examine_cluster(client: &mut Client, principal: &str, report: &mut Report) {
    let findings = access::cluster_operations(client).await.map(|allowed| {
        let mut seen = Observations::default();
        for (bit, operation) in [(DESCRIBE, "Describe"), (DESCRIBE_CONFIGS, "DescribeConfigs")] {
            if allowed & bit == 0 {
                let options = format!("--add --allow-principal {} --operation {operation} --cluster", word(principal));
                let evidence = format!("{operation} on the cluster is denied to {principal}");
                seen.add(&kinds::CLUSTER_DENIED, evidence, [tool("acls", options)]);
            }
        }
        seen.findings()
    });
    report.add_outcome("permissions", findings);
}

/// Derives the client's principal from its properties. Returns `User:NAME` if they do not show it.
pub(crate) fn principal(properties: &BTreeMap<String, String>, settings: &Settings) -> String {
    let user = || {
        let (_, rest) = properties.get("sasl.jaas.config")?.split_once(" username=\"")?;
        Some(rest.split_once('"')?.0.to_owned())
    };
    let subject = || settings.connector.tls.as_ref()?.configs().ok()?.subject();
    match settings.connector.sasl {
        Some(_) => format!("User:{}", user().as_deref().unwrap_or("NAME")),
        None => format!("User:{}", subject().as_deref().unwrap_or("ANONYMOUS")),
    }
}

async fn topic_access(client: &mut Client, name: &str) -> Result<TopicAccess, Error> {
    let topics = access::topic_operations(client, Some(name)).await?;
    let entry = topics.first().ok_or_else(|| Error::new(ResponseError::UnsupportedVersion, None))?;
    match ResponseError::try_from_code(entry.error_code) {
        None => Ok(TopicAccess::Operations(entry.topic_authorized_operations)),
        Some(ResponseError::TopicAuthorizationFailed) => Ok(TopicAccess::Hidden),
        Some(ResponseError::UnknownTopicOrPartition | ResponseError::InvalidTopicException) => Ok(TopicAccess::Missing),
        Some(other) => Err(Error::new(other, None)),
    }
}

/// Sends DescribeTransactions to any broker, which checks authorization first. InitProducerId would fence the running
/// producer.
async fn may_describe_transactions(client: &mut Client, id: &str) -> Result<bool, Error> {
    let states = transactions::describe_on(client, To::Any, &[id]).await?;
    Ok(states.iter().all(|state| state.error_code != ResponseError::TransactionalIdAuthorizationFailed.code()))
}

fn judge_topic(seen: &mut Observations, principal: &str, topic: &str, access: TopicAccess) {
    let (kind, denied, missing): (_, _, &[&str]) = match access {
        TopicAccess::Missing => {
            let create = tool("topics", format_args!("--create --topic {}", word(topic)));
            return seen.add(
                &kinds::TOPIC_UNKNOWN,
                format!("topic {topic} is not in the cluster's metadata"),
                [create],
            );
        }
        TopicAccess::Hidden => (&kinds::TOPIC_DENIED, "Describe, Read and Write are", &["Read", "Write"]),
        TopicAccess::Operations(allowed) => match allowed & (READ | WRITE) {
            0 => (&kinds::TOPIC_DENIED, "Read and Write are", &["Read", "Write"]),
            READ => (&kinds::TOPIC_NOT_WRITABLE, "Write is", &["Write"]),
            WRITE => (&kinds::TOPIC_NOT_READABLE, "Read is", &["Read"]),
            _ => return,
        },
    };

    let commands = missing.iter().map(|operation| allow(principal, operation, "topic", topic));
    let evidence = format!("{denied} denied on topic {topic} to {principal}");
    seen.add(kind, evidence, commands.chain([matching("topic", topic)]));
}

/// Returns the command that lists the ACLs which apply to a resource.
fn matching(resource: &str, name: &str) -> String {
    tool("acls", format_args!("--list --{resource} {} --resource-pattern-type match", word(name)))
}

fn allow(principal: &str, operation: &str, resource: &str, name: &str) -> String {
    let (principal, name) = (word(principal), word(name));
    tool("acls", format_args!("--add --allow-principal {principal} --operation {operation} --{resource} {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_principal_comes_from_the_properties() {
        let of = |pairs: &[(&str, &str)]| {
            let properties = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            principal(&properties, &Settings::read(&properties).unwrap())
        };
        let jaas = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="shop" password="x";"#;
        let (jaas, plain) = (("sasl.jaas.config", jaas), ("sasl.mechanism", "PLAIN"));

        assert_eq!(of(&[jaas, plain]), "User:ANONYMOUS");
        assert_eq!(of(&[("security.protocol", "SASL_PLAINTEXT"), jaas, plain]), "User:shop");
    }
}
