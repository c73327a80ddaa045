//! Checks that the client has the ACLs that a producer or a consumer needs, for `--topic` and `--group`.

use std::collections::BTreeMap;

use kafka_protocol::messages::{HeartbeatRequest, MetadataRequest, metadata_request::MetadataRequestTopic};
use milena_client::{Client, Error, To, check, error::code, text, topic_name};

use crate::{
    CLIENT_ID,
    errors::{GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED},
    kinds,
    report::{Observations, Report, tool, word},
};

const INVALID_TOPIC: i16 = 17;
/// Bits of the authorized operations (KIP-430).
const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
/// The first version of Metadata with authorized operations.
const OPERATIONS_VERSION: i16 = 8;

/// A client's permissions on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TopicAccess {
    /// The client may not describe the topic, so its existence is unknown.
    Hidden,
    Missing,
    Operations(i32),
}

/// Checks each topic and group. `principal` appears in the suggested commands.
pub(crate) async fn examine(
    client: &mut Client,
    principal: &str,
    topics: &[String],
    groups: &[String],
    report: &mut Report,
) {
    let (mut seen, mut gaps) = (Observations::default(), Vec::new());
    for topic in topics {
        match topic_access(client, topic).await {
            Ok(access) => judge_topic(&mut seen, principal, topic, access),
            Err(error) => gaps.push(format!("topic {topic}: {error}")),
        }
    }

    for group in groups {
        match may_read_group(client, group).await {
            Ok(true) => {}
            Ok(false) => {
                let command = allow(principal, "Read", "group", group);
                seen.add(&kinds::GROUP_DENIED, format!("Read on group {group} is denied"), [command]);
            }
            Err(error) => gaps.push(format!("group {group}: {error}")),
        }
    }
    report.add("permissions", seen.findings(), gaps);
}

/// Derives the client's principal from its properties. Returns `User:NAME` if they do not show it.
pub(crate) fn principal(properties: &BTreeMap<String, String>) -> String {
    let protocol = properties.get("security.protocol").map_or("PLAINTEXT", |protocol| protocol.trim());
    let user = || {
        let (_, rest) = properties.get("sasl.jaas.config")?.split_once(" username=\"")?;
        Some(rest.split_once('"')?.0)
    };
    let name = if protocol.eq_ignore_ascii_case("PLAINTEXT") { Some("ANONYMOUS") } else { user() };
    format!("User:{}", name.unwrap_or("NAME"))
}

async fn topic_access(client: &mut Client, name: &str) -> Result<TopicAccess, Error> {
    let request = |version| {
        let request = MetadataRequest::default();
        // An older broker may create a topic that the request names.
        if version < OPERATIONS_VERSION {
            return request.with_topics(Some(Vec::new()));
        }
        request
            .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))]))
            .with_allow_auto_topic_creation(false)
            .with_include_topic_authorized_operations(true)
    };
    let answer = client.ask(To::Any, request).await?;

    let row = answer.topics.first().ok_or_else(|| Error::new(code::UNSUPPORTED_VERSION, None))?;
    match row.error_code {
        TOPIC_AUTHORIZATION_FAILED => Ok(TopicAccess::Hidden),
        code::UNKNOWN_TOPIC_OR_PARTITION | INVALID_TOPIC => Ok(TopicAccess::Missing),
        other => check(other, None).map(|()| TopicAccess::Operations(row.topic_authorized_operations)),
    }
}

/// Sends a heartbeat of an unknown member, because every broker checks authorization first. FindCoordinator would
/// create `__consumer_offsets`.
async fn may_read_group(client: &mut Client, group: &str) -> Result<bool, Error> {
    let request = HeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text(CLIENT_ID))
        .with_generation_id(-1);
    Ok(client.ask(To::Any, |_| request).await?.error_code != GROUP_AUTHORIZATION_FAILED)
}

fn judge_topic(seen: &mut Observations, principal: &str, topic: &str, access: TopicAccess) {
    let (kind, denied, missing): (_, _, &[&str]) = match access {
        TopicAccess::Missing => {
            let create = tool("topics", format_args!("--create --topic {}", word(topic)));
            return seen.add(&kinds::TOPIC_UNKNOWN, format!("Metadata has no topic {topic}"), [create]);
        }
        TopicAccess::Hidden => (&kinds::TOPIC_DENIED, "Describe, Read and Write are", &["Read", "Write"]),
        TopicAccess::Operations(allowed) => match allowed & (READ | WRITE) {
            0 => (&kinds::TOPIC_DENIED, "Read and Write are", &["Read", "Write"]),
            READ => (&kinds::TOPIC_NOT_WRITABLE, "Write is", &["Write"]),
            WRITE => (&kinds::TOPIC_NOT_READABLE, "Read is", &["Read"]),
            _ => return,
        },
    };

    let list = tool("acls", format_args!("--list --topic {} --resource-pattern-type match", word(topic)));
    let commands = missing.iter().map(|operation| allow(principal, operation, "topic", topic));
    seen.add(kind, format!("{denied} denied on topic {topic}"), commands.chain([list]));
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
            principal(&pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
        };
        let jaas = ("sasl.jaas.config", r#"Module required username="shop" password="secret";"#);

        assert_eq!(of(&[jaas]), "User:ANONYMOUS");
        assert_eq!(of(&[("security.protocol", "SASL_SSL"), jaas]), "User:shop");
        assert_eq!(of(&[("security.protocol", "SSL")]), "User:NAME");
    }
}
