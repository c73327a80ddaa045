//! Audits the requests that Kafka does not have. The table in `own` chooses one of these functions for each.

use milena_coordinator::transaction::hold;
use milena_metadata::acl::AclOperation::Alter;
use milena_metrics::verification::{self, Verification};
use milena_mirror::api::Request as MirrorRequest;
use milena_mirror::restore::{Request as RestoreRequest, decode_batch};
use milena_mirror::undelete::api::Request as DeletedRequest;
use milena_mirror::undelete::peer;
use milena_replica::scrubbing::recovery_api;
use serde::de::DeserializeOwned;

use super::audit::begin;
use super::permission::OnCluster;
use crate::audit::{Audit, Audited, CLUSTER, Field, Outcome, Resource, RestoreStep, partition_name};
use crate::handlers::context::Context;

/// Maximum size of a body that is parsed for a client with ALTER on the cluster.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Maximum size of a body that is parsed only to name the resource of a denial.
const DENIED_BYTES_MAX: usize = 16 << 10;

/// The error code, and the rest of the response.
type Response = (i16, Vec<u8>);
/// Writes the lines of a request. If it is dropped, their result is `unknown`.
type End = Option<Box<dyn FnOnce(&Response) + Send>>;
/// Begins the audit of a request with this body.
pub(super) type Begin = fn(&Context<'_>, &[u8]) -> End;

/// For a request that only reads, or that only nodes send.
pub(super) fn not_audited(_: &Context<'_>, _: &[u8]) -> End {
    None
}

/// A backup holds commits at each of its points, so only a denial is written.
pub(super) fn hold_commits(context: &Context<'_>, _: &[u8]) -> End {
    pending(context, context.api_name(), Denial(("transactional-id", hold::TRANSACTIONAL_ID)))
}

pub(super) fn cluster_mirrors(context: &Context<'_>, body: &[u8]) -> End {
    parsed(context, body, |request: MirrorRequest| {
        let action = match request {
            MirrorRequest::CreateClusterMirror { .. } => "CreateClusterMirror",
            MirrorRequest::AlterClusterMirror { .. } => "AlterClusterMirror",
            MirrorRequest::DeleteClusterMirror { .. } => "DeleteClusterMirror",
            MirrorRequest::StartMirrorTopics { .. } => "StartMirrorTopics",
            MirrorRequest::ChangeMirrorTopics { .. } => "ChangeMirrorTopics",
            MirrorRequest::FailDivergedTopics { .. } => "FailDivergedTopics",
            MirrorRequest::RefreshClusterMirror { .. } | MirrorRequest::DescribeClusterMirrors { .. } => return None,
        };
        pending(context, action, request)
    })
}

pub(super) fn verify_partition(context: &Context<'_>, body: &[u8]) -> End {
    parsed(context, body, |request: verification::Request| pending(context, context.api_name(), request))
}

pub(super) fn recover_partitions(context: &Context<'_>, body: &[u8]) -> End {
    parsed(context, body, |request: recovery_api::Request| pending(context, context.api_name(), request))
}

pub(super) fn deleted_topics(context: &Context<'_>, body: &[u8]) -> End {
    if body.starts_with(peer::PREFIX) {
        return None;
    }
    parsed(context, body, |request: DeletedRequest| {
        let action = match request {
            DeletedRequest::Plan(_) | DeletedRequest::Begin(_) => "BeginUndelete",
            DeletedRequest::Finish { .. } => "FinishUndelete",
            DeletedRequest::PlanPurge { .. } | DeletedRequest::Purge { .. } => "PurgeTopic",
            DeletedRequest::List | DeletedRequest::Removable { .. } => return None,
        };
        pending(context, action, request)
    })
}

pub(super) fn restore_topic(context: &Context<'_>, body: &[u8]) -> End {
    let requests = match RestoreRequest::decode(body) {
        Some(RestoreRequest::Batch(requests)) => requests,
        Some(request) => return restore_step(context, request),
        None => return pending(context, context.api_name(), Unread),
    };
    let ends: Vec<End> = requests.into_iter().map(|request| restore_step(context, request)).collect();
    Some(Box::new(move |(_, body): &Response| {
        for (end, (code, _)) in ends.into_iter().zip(decode_batch(body).unwrap_or_default()) {
            if let Some(end) = end {
                end(&(code, Vec::new()));
            }
        }
    }))
}

fn restore_step(context: &Context<'_>, request: RestoreRequest<'_>) -> End {
    let step = RestoreStep::of(request)?;
    pending(context, step.action(), step)
}

/// The handler refuses a body that cannot be parsed here.
fn parsed<R: DeserializeOwned>(context: &Context<'_>, body: &[u8], audit: impl FnOnce(R) -> End) -> End {
    let bytes_max = if OnCluster::listed(Alter).allows(context) { BODY_BYTES_MAX } else { DENIED_BYTES_MAX };
    match (body.len() <= bytes_max).then(|| serde_json::from_slice(body)) {
        Some(Ok(request)) => audit(request),
        _ => pending(context, context.api_name(), Unread),
    }
}

fn pending(context: &Context<'_>, action: &'static str, request: impl Audited<Response = Response>) -> End {
    let pending = request.is_audited().then(|| begin(context, action).of(request))?;
    Some(Box::new(|response| pending.end(&[response])))
}

/// A request that is written only if it is denied.
struct Denial(Resource<'static>);

impl Audited for Denial {
    type Response = Response;

    fn write(&self, audit: &Audit, responses: &[&Response]) {
        let outcome = audit.outcome(responses.first().map(|(code, _)| *code));
        if outcome.is_denial() {
            audit.write(self.0, outcome, []);
        }
    }
}

/// A request that is too large or malformed. It gets a line whatever its result, so that its size hides nothing.
struct Unread;

impl Audited for Unread {
    type Response = Response;

    fn write(&self, audit: &Audit, responses: &[&Response]) {
        audit.write(CLUSTER, audit.outcome(responses.first().map(|(code, _)| *code)), []);
    }
}

/// With `prefer`, an operator replaces the records of other replicas.
impl Audited for verification::Request {
    type Response = Response;

    fn is_audited(&self) -> bool {
        self.prefer.is_some()
    }

    fn write(&self, audit: &Audit, responses: &[&Response]) {
        let (outcome, repairs) = match responses.first() {
            Some((0, body)) => match serde_json::from_slice::<Verification>(body) {
                Ok(verification) => (Outcome::SUCCESS, Some(verification.repairs.len())),
                // The work goes on, even if the client does not repeat its request.
                Err(_) => (Outcome::UNKNOWN, None),
            },
            other => (audit.outcome(other.map(|(code, _)| *code)), None),
        };
        let partition = Field::added("partition", partition_name(&self.topic, self.partition));
        let fields = [partition, Field::added("prefer", self.prefer), Field::added("repairs", repairs)];
        audit.write(("topic", &self.topic), outcome, fields);
    }
}

impl Audited for recovery_api::Request {
    type Response = Response;

    fn write(&self, audit: &Audit, responses: &[&Response]) {
        use recovery_api::Response::{Changed, Done, Failed, Planned, Running, Waiting};

        let Self::Partition { topic, partition, execute: Some(plan), .. } = self else { return };
        let outcome = match responses.first() {
            Some((0, body)) => match serde_json::from_slice(body) {
                Ok(Done { .. }) => Outcome::SUCCESS,
                Ok(Changed(..) | Planned(..) | Waiting(_)) => Outcome::FAILED,
                // The steps before a failure have taken effect.
                Ok(Running | Failed(_)) | Err(_) => Outcome::UNKNOWN,
            },
            other => audit.outcome(other.map(|(code, _)| *code)),
        };
        let [old, new] =
            [&audit.before, &audit.after()].map(|it| it.topics.partition(topic, *partition).map(|it| it.leader));
        let fields = [
            Field::added("partition", partition_name(topic, *partition)),
            Field::changed("leader", old, new),
            Field::added("plan", plan.way.to_string()),
            Field::added("loss", plan.loss.to_string()),
        ];
        audit.write(("topic", topic), outcome, fields);
    }
}
