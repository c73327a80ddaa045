//! The audit lines of a restore from a backup.

use milena_mirror::restore::{Request, Step};
use milena_protocol::kafka_uuid;
use uuid::Uuid;

use super::topics::{TOPIC, created};
use super::{Audit, Audited, Field, Outcome, partition_name};

/// A request of a restore, without its records.
pub(crate) struct RestoreStep {
    topic: String,
    restore_id: Uuid,
    kind: Kind,
}

enum Kind {
    Begin,
    /// With the id of the replaced topic.
    Replace(Uuid),
    /// Each partition, and the end of its saved batches.
    Finish(Vec<(i32, i64)>),
    /// Only a denial is written.
    Append,
}

impl RestoreStep {
    /// `None` for a request that only reads, and for a batch, whose requests are audited one by one.
    pub(crate) fn of(request: Request<'_>) -> Option<Self> {
        let (topic, restore_id, kind) = match request {
            Request::Begin(topic) => (topic.name, topic.restore_id, Kind::Begin),
            Request::Replace { topic, replaced, validate_only: false } => {
                (topic.name, topic.restore_id, Kind::Replace(replaced.topic_id))
            }
            Request::Leader { target, step: Step::Append, .. } => (target.name, target.restore_id, Kind::Append),
            Request::Leader { target, step: Step::Finish, entries, .. } => {
                let ends = entries.iter().map(|entry| (entry.partition, entry.at)).collect();
                (target.name, target.restore_id, Kind::Finish(ends))
            }
            Request::ListUnfinished
            | Request::ListCopied
            | Request::ListSchemaTopics
            | Request::DescribeDisks(_)
            | Request::Batch(_)
            | Request::Plan(_)
            | Request::Replace { validate_only: true, .. }
            | Request::Leader { step: Step::Positions, .. } => return None,
        };
        Some(Self { topic, restore_id, kind })
    }

    pub(crate) fn action(&self) -> &'static str {
        match self.kind {
            Kind::Begin | Kind::Replace(_) => "BeginRestore",
            Kind::Finish(_) => "FinishRestore",
            Kind::Append => "AppendRestore",
        }
    }
}

impl Audited for RestoreStep {
    type Response = (i16, Vec<u8>);

    fn write(&self, audit: &Audit, responses: &[&Self::Response]) {
        let (resource, outcome) = ((TOPIC, &*self.topic), audit.outcome(responses.first().map(|(code, _)| *code)));
        let mut fields = vec![Field::added("restore_id", kafka_uuid::encode(self.restore_id))];
        let before = audit.before.topics.by_name(&self.topic);
        let is_repeated = match &self.kind {
            Kind::Append if !outcome.is_denial() => return,
            Kind::Append => false,
            Kind::Begin => {
                if outcome == Outcome::SUCCESS && before.is_none() {
                    fields.extend(created(audit, &self.topic).unwrap_or_default());
                }
                before.is_some()
            }
            Kind::Replace(replaced) => {
                fields.push(Field::added("replaced_topic_id", kafka_uuid::encode(*replaced)));
                let is_first = before.is_none_or(|topic| topic.id == *replaced);
                if outcome == Outcome::SUCCESS && is_first {
                    fields.extend(created(audit, &self.topic).unwrap_or_default());
                }
                !is_first
            }
            Kind::Finish(ends) => {
                if outcome == Outcome::SUCCESS {
                    fields.extend(
                        ends.iter().map(|(index, end)| Field::added(&partition_name(&self.topic, *index), *end)),
                    );
                }
                before.is_some_and(|topic| !audit.before.mirrors.is_restoring(topic.id))
            }
        };
        if is_repeated {
            audit.write_repeated(resource, outcome, fields);
        } else {
            audit.write(resource, outcome, fields);
        }
    }
}
