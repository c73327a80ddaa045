//! The DeletedTopics request: lists, undeletes and purges deleted topics. Only Milena supports it.
//!
//! An undelete is [`plan`], [`begin`] and [`finish`]. Each may be repeated, and retries as [`Client::operation`] does.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use milena_mirror::undelete::api::{File, Listed, Plan, Removal, Wanted};
use milena_mirror::undelete::api::{KEY, Request, Response};
use milena_protocol::kafka_uuid;
use milena_utils::text::{counted, first_lines, printable, short_list};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    acls::{self, AclFilter, AclOperation, PatternType, Permission, ResourceType},
    client::{Client, Error, OwnRequest, ResponseError, Servers, To, decode_json},
};

/// The topic configs whose change can remove records.
const RETENTION_KEYS: [&str; 3] = ["retention.ms", "retention.bytes", "cleanup.policy"];
/// A broker responds after about 30 seconds at the latest.
const RESPONSE_TIME: Duration = Duration::from_mins(1);
/// An estimate delays its change at most this long.
const ESTIMATE_TIME: Duration = Duration::from_secs(3);
/// Maximum names or lines of one kind in a description.
const SHOWN_MAX: usize = 100;

/// How a step waits while the broker responds that it has not finished.
pub struct Waiting<'a> {
    /// After this time, the step fails with a `TimeoutException` that has the reason.
    pub time_max: Duration,
    /// Gets each new reason.
    pub on_wait: &'a mut dyn FnMut(&str),
}

/// The deleted topics that the client may describe, newest first.
pub async fn list(client: &mut Client) -> Result<Vec<Listed>, Error> {
    let time_max = client.settings().operation_timeout;
    match call(client, &Request::List, &mut Waiting { time_max, on_wait: &mut |_| () }).await? {
        Response::Topics(topics) => Ok(topics),
        _ => Err(unexpected()),
    }
}

/// The topics that a name and an optional id can mean: an unfinished undelete, or else the kept ones, or else the others.
pub fn candidates(mut all: Vec<Listed>, name: &str, topic_id: Option<&str>) -> Vec<Listed> {
    all.retain(|topic| topic.name == name && topic_id.is_none_or(|id| id == topic.topic_id));
    let rank = |topic: &Listed| (topic.undeleting_as.is_some(), topic.not_kept.is_none());
    let best = all.iter().map(rank).max();
    all.retain(|topic| Some(rank(topic)) == best);
    all
}

/// The id of the live topic that has the name which `deleted` is to get. The topic of its own undelete does not count.
pub async fn occupant(client: &mut Client, deleted: &Listed, name: &str) -> Result<Option<String>, Error> {
    if deleted.undeleting_as.is_some() {
        return Ok(None);
    }
    let mut topics = client.operation("metadata", async |client| client.topics(Some(&[name]), false).await).await?;
    Ok(topics.remove(name).and_then(Result::ok).map(|topic| kafka_uuid::encode(topic.id)))
}

/// What [`begin`] would do.
pub async fn plan(client: &mut Client, wanted: &Wanted, waiting: &mut Waiting<'_>) -> Result<Plan, Error> {
    plan_in(call(client, &Request::Plan(wanted.clone()), waiting).await?)
}

/// Creates the closed topic, unless an earlier call has.
pub async fn begin(client: &mut Client, wanted: &Wanted, waiting: &mut Waiting<'_>) -> Result<Plan, Error> {
    plan_in(call(client, &Request::Begin(wanted.clone()), waiting).await?)
}

/// Writes the group offsets, and opens the topic. `begun` is the result of [`begin`].
pub async fn finish(client: &mut Client, begun: &Plan, waiting: &mut Waiting<'_>) -> Result<(), Error> {
    let new_topic_id = begun.new_topic_id.clone().ok_or_else(unexpected)?;
    done(&call(client, &Request::Finish { new_topic_id }, waiting).await?)
}

/// The files that [`purge`] would remove, and the brokers that could not list theirs.
pub async fn plan_purge(
    client: &mut Client,
    topic_id: &str,
    waiting: &mut Waiting<'_>,
) -> Result<(Vec<File>, Vec<i32>), Error> {
    match call(client, &Request::PlanPurge { topic_id: topic_id.to_owned() }, waiting).await? {
        Response::Files { files, absent } => Ok((files, absent)),
        _ => Err(unexpected()),
    }
}

/// Makes all brokers remove the kept logs and the quarantined directories of a deleted topic.
pub async fn purge(client: &mut Client, topic_id: &str, waiting: &mut Waiting<'_>) -> Result<(), Error> {
    done(&call(client, &Request::Purge { topic_id: topic_id.to_owned() }, waiting).await?)
}

/// A sentence for each thing that the operator must know about a plan.
pub fn describe(name: &str, plan: &Plan) -> Vec<String> {
    let incomplete = plan.partitions.iter().filter_map(|it| {
        Some(format!("Warning: {name}-{} may lack records: {}", it.partition, printable(it.incomplete.as_deref()?)))
    });
    let aborted = plan.aborted.iter().map(|it| {
        format!(
            "Warning: the transaction of producer {} from offset {} of {name}-{} is aborted, because its result is \
             unknown.",
            it.producer_id, it.first_offset, it.partition
        )
    });
    let mut lines = [first_lines(incomplete, SHOWN_MAX), first_lines(aborted, SHOWN_MAX)].concat();

    if let Some(reason) = &plan.replaced_not_kept {
        lines.push(format!("Warning: the replaced topic cannot be kept: {}.", reason.trim_end_matches('.')));
    }
    for (key, old) in &plan.suspended {
        let old = old.as_deref().unwrap_or("the default");
        lines.push(format!("{name} gets {key}=-1 instead of {old}, which would delete its records at once."));
    }
    if plan.groups.is_empty() {
        lines.push("No group has kept offsets, so consumers begin at auto.offset.reset.".to_owned());
    } else {
        let names = short_list(plan.groups.iter().map(|group| printable(group)), SHOWN_MAX);
        lines.push(format!("Restore the offsets of {}: {names}.", counted(plan.groups.len(), "group")));
    }
    if plan.lacks_offsets {
        let warning = "Warning: group offsets may be missing, because a coordinator had too little memory, or \
            metadata.version is below 3.5-IV0. Check each group before you start its consumers.";
        lines.push(warning.to_owned());
    }
    lines
}

/// A sentence for each ACL that applies to only one of two topic names, or one that says why the ACLs are unknown.
pub async fn describe_acl_changes(client: &mut Client, old: &str, new: &str) -> Vec<String> {
    if old == new {
        return Vec::new();
    }
    let both = async |client: &mut Client| Ok((rules(client, old).await?, rules(client, new).await?));
    match Box::pin(client.operation("describeAcls", both)).await {
        Ok((before, after)) => {
            let lost = before.difference(&after).map(|rule| format!("Warning: only {old} has the ACL {rule}."));
            lost.chain(after.difference(&before).map(|rule| format!("Warning: only {new} has the ACL {rule}.")))
                .collect()
        }
        Err(error) if error.is(ResponseError::SecurityDisabled) => Vec::new(),
        Err(error) => vec![format!("Warning: {new} may have other ACLs than {old}. They cannot be read: {error}")],
    }
}

/// The ACLs that apply to a topic name, without their patterns.
async fn rules(client: &mut Client, name: &str) -> Result<BTreeSet<String>, Error> {
    let filter = AclFilter {
        resource_type: ResourceType::Topic,
        resource_name: Some(name),
        pattern_type: PatternType::Match,
        ..acls::ALL
    };
    let resources = acls::describe(client, &filter).await?;
    let rules = resources.iter().flat_map(|resource| &resource.acls).map(|acl| {
        let (permission, operation) = (Permission::from_id(acl.permission_type), AclOperation::from_id(acl.operation));
        format!("{permission} {operation} for {} from host {}", printable(&acl.principal), printable(&acl.host))
    });
    Ok(rules.collect())
}

/// The [`Removal`] for these changes of a topic's configs; `None` if they cannot remove records.
pub fn config_removal<'a>(changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>) -> Option<Removal> {
    let changes = changes.into_iter().filter(|(key, _)| RETENTION_KEYS.contains(key));
    let changes: BTreeMap<_, _> = changes.map(|(key, value)| (key.to_owned(), value.map(str::to_owned))).collect();
    (!changes.is_empty()).then_some(Removal::Configs(changes))
}

/// A lower bound of the bytes that a change would remove now from one replica of each partition. A broker that cannot
/// tell in time counts as 0.
pub async fn removable_bytes(client: &mut Client, topic: &str, removal: Removal) -> u64 {
    if client.servers() == Servers::Controllers {
        return 0;
    }
    let request = Request::Removable { topic: topic.to_owned(), removal };
    let Ok(request) = OwnRequest::json(KEY, &request, ESTIMATE_TIME / 2) else { return 0 };
    let Ok(Ok(replies)) = timeout(ESTIMATE_TIME, Box::pin(client.call_own_on_all(&request))).await else { return 0 };
    let bytes = replies.into_values().filter_map(|reply| match decode_json(&reply.ok()??) {
        Ok(Response::Bytes(bytes)) => Some(bytes),
        _ => None,
    });
    bytes.fold(0, u64::saturating_add)
}

/// Repeats a request until it has finished, so it never returns [`Response::Waiting`].
async fn call(client: &mut Client, request: &Request, waiting: &mut Waiting<'_>) -> Result<Response, Error> {
    let request = OwnRequest::json(KEY, request, client.settings().request_timeout.max(RESPONSE_TIME))?;
    let (give_up, mut backoff, mut last_reason) = (Instant::now() + waiting.time_max, client.backoff(), String::new());
    loop {
        let attempt = async |client: &mut Client| {
            let body = client.call_own(To::Any, &request).await?.ok_or_else(unsupported)?;
            // The broker responds with `Waiting` if a retry can help.
            decode_json::<Response>(&body).map_err(Error::at_once)
        };
        let reason = match Box::pin(client.operation("deletedTopics", attempt)).await? {
            Response::Waiting(reason) => format!("{}.", printable(reason.trim_end_matches('.'))),
            response => return Ok(response),
        };
        if Instant::now() >= give_up {
            return Err(Error::local("TimeoutException", format!("Still waiting: {reason}")));
        }
        if reason != last_reason {
            (waiting.on_wait)(&reason);
            last_reason = reason;
        }
        sleep(backoff.next_pause()).await;
    }
}

fn plan_in(response: Response) -> Result<Plan, Error> {
    if let Response::Plan(plan) = response { Ok(*plan) } else { Err(unexpected()) }
}

fn done(response: &Response) -> Result<(), Error> {
    if *response == Response::Done { Ok(()) } else { Err(unexpected()) }
}

fn unsupported() -> Error {
    let message = "The broker keeps no deleted topics: it runs Apache Kafka or an older Milena.";
    Error::local("UnsupportedVersionException", message)
}

fn unexpected() -> Error {
    Error::local("InvalidRequestException", "The response does not fit the request.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_means_the_unfinished_undelete_and_then_the_kept_topics() {
        let topic = |id: &str| Listed {
            name: if id == "other" { "tt" } else { "t" }.to_owned(),
            topic_id: id.to_owned(),
            deleted_ms: 0,
            deleted_by: None,
            expires_ms: None,
            bytes: 0,
            not_kept: (id == "lost").then(String::new),
            undeleting_as: (id == "begun").then(String::new),
            has_restored_successor: false,
        };
        for (ids, topic_id, expected) in [
            ("lost a other b", None, "a b"),
            ("a begun", None, "begun"),
            ("a begun", Some("a"), "a"),
            ("lost other", None, "lost"),
            ("a other", Some("other"), ""),
        ] {
            let found = candidates(ids.split(' ').map(topic).collect(), "t", topic_id);
            assert_eq!(found.iter().map(|it| it.topic_id.as_str()).collect::<Vec<_>>().join(" "), expected, "{ids}");
        }
    }
}
