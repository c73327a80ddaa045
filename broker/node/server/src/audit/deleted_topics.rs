//! The audit lines of an undelete and of a purge. A request that the client must repeat has none, unless the controller may
//! have made its change.

use milena_mirror::undelete::api::{Request, Response};
use milena_protocol::kafka_uuid;

use super::topics::{TOPIC, created};
use super::{Audit, Audited, Field, Outcome, partition_name};

/// Begins the reason for waiting if the controller's response to a change is missing.
pub(crate) const UNCONFIRMED: &str = "the controller has not confirmed the change";

impl Audited for Request {
    type Response = (i16, Vec<u8>);

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let (outcome, response) = match responses.first() {
            Some((0, body)) => match serde_json::from_slice(body) {
                Ok(Response::Waiting(reason)) if !reason.starts_with(UNCONFIRMED) => return,
                Ok(Response::Waiting(_)) | Err(_) => (Outcome::UNKNOWN, None),
                Ok(response) => (Outcome::SUCCESS, Some(response)),
            },
            other => (audit.outcome(other.map(|(code, _)| *code)), None),
        };
        let deleted_name = |id: &str| Some(&*audit.before.deleted.get(kafka_uuid::decode(id)?)?.name);

        match self {
            Self::Begin(wanted) => {
                let mut fields = vec![Field::added("deleted_id", wanted.topic_id.as_str())];
                fields.extend(deleted_name(&wanted.topic_id).map(|name| Field::added("deleted_name", name)));
                fields.extend(wanted.replaces.as_deref().map(|id| Field::removed("id", id)));
                if let Some(Response::Plan(plan)) = response {
                    fields.extend(created(audit, &wanted.name).unwrap_or_default());
                    let incomplete = plan.partitions.iter().filter(|it| it.incomplete.is_some());
                    fields.extend(
                        incomplete.map(|it| Field::added(&partition_name(&wanted.name, it.partition), "incomplete")),
                    );
                }
                audit.write((TOPIC, &wanted.name), outcome, fields);
            }
            Self::Finish { new_topic_id } => {
                let topic = kafka_uuid::decode(new_topic_id).and_then(|id| audit.before.topics.by_id(id));
                let resource = (TOPIC, topic.map_or(new_topic_id.as_str(), |topic| &*topic.name));
                let fields = [Field::added("id", new_topic_id.as_str())];
                if topic.is_some_and(|topic| audit.before.mirrors.is_restoring(topic.id)) {
                    audit.write(resource, outcome, fields);
                } else {
                    audit.write_repeated(resource, outcome, fields);
                }
            }
            Self::Purge { topic_id } => {
                let resource = (TOPIC, deleted_name(topic_id).unwrap_or(topic_id));
                audit.write(resource, outcome, [Field::removed("id", topic_id.as_str())]);
            }
            // The tool asks for a plan first, so a denied operator gets no further.
            Self::Plan(wanted) if outcome.is_denial() => audit.write((TOPIC, &wanted.name), outcome, []),
            Self::PlanPurge { topic_id } if outcome.is_denial() => {
                audit.write((TOPIC, deleted_name(topic_id).unwrap_or(topic_id)), outcome, []);
            }
            Self::List | Self::Plan(_) | Self::PlanPurge { .. } | Self::Removable { .. } => {}
        }
    }
}
