//! Makes the requests of clients fail, in a node of `milena dev` (docs/in-your-tests.md).
//!
//! The launcher sends its rules to each node. It keeps their counts itself, because they apply to all nodes together,
//! so a node asks the launcher before a rule fires. Other nodes have no [`Faults`].
//!
//! * After a rule has closed a connection, the node executes none of its later requests.
//! * `fail` closes the connection of a Produce with `acks=0`, as Kafka does after an error. It skips a request whose
//!   response has no place for the error, such as a Metadata request for all topics. A share session goes on after it.
//! * A Fetch within a session does not list its partitions. While a rule needs them, the node responds with
//!   `FETCH_SESSION_ID_NOT_FOUND`, and the client sends a full Fetch. That does not count as firing.
//! * Rules come only through the node's standard input. No key or request can add one.

mod failure;
mod message;
pub(crate) mod rule;
mod share;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use kafka_protocol::{ResponseError, messages::ApiKey};
use milena_net::{Ended, MemoryAccount};
use milena_protocol::{api, errors};
use milena_server::{
    handlers::{
        Outcome, Reply,
        context::{ConnectionInfo, EndpointType},
    },
    node::Node,
    server::interceptor::{Interceptor, execute},
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use message::{Head, Request, Struct, Value};
use rule::{Effect, Rule};

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Asks the launcher which of these rules fires, by their ids.
pub(crate) type Claim = fn(Vec<u64>) -> BoxFuture<'static, Option<u64>>;

/// The rules that a node knows, and the connections of its clients.
pub(crate) struct Faults {
    claim: Claim,
    /// The oldest first.
    rules: Mutex<Vec<Rule>>,
    cleared: watch::Sender<()>,
    /// Each connection and its client id, by the id of its account.
    clients: Mutex<BTreeMap<u64, (Weak<MemoryAccount>, String)>>,
}

/// What happens to a request in the place of its usual handling.
enum Verdict {
    Reply(Reply),
    LoseResponse,
    Delay(Duration),
}

impl Faults {
    pub(crate) fn new(claim: Claim) -> Self {
        Self { claim, rules: Mutex::default(), cleared: watch::Sender::new(()), clients: Mutex::default() }
    }

    pub(crate) fn set_rules(&self, rules: Vec<Rule>) {
        *self.rules.lock() = rules;
    }

    /// Removes all rules, and ends the running delays.
    pub(crate) fn clear(&self) {
        self.set_rules(Vec::new());
        self.cleared.send_replace(());
    }

    /// Closes the connections of one client id, or of all clients. Returns their number when they are closed.
    pub(crate) async fn disconnect(&self, node: &Node, client_id: Option<&str>) -> usize {
        let mut closing = self.clients.lock().clone();
        closing.retain(|_, (account, id)| account.strong_count() > 0 && client_id.is_none_or(|wanted| wanted == id));
        if let Some(memory) = node.counters.memory.get() {
            for id in closing.keys() {
                memory.end(*id, Ended::Requested);
            }
        }
        while closing.values().any(|(account, _)| account.strong_count() > 0) {
            sleep(POLL_INTERVAL).await;
        }
        closing.len()
    }

    fn remember(&self, info: &ConnectionInfo, client_id: &str) {
        let Some(account) = &info.account else { return };
        let mut clients = self.clients.lock();
        if !clients.contains_key(&account.id()) {
            clients.retain(|_, (account, _)| account.strong_count() > 0);
            clients.insert(account.id(), (Arc::downgrade(account), client_id.to_owned()));
        }
    }

    async fn serve(&self, node: &Arc<Node>, info: &ConnectionInfo, frame: BytesMut) -> Reply {
        let is_client = || info.endpoint_type == EndpointType::Broker && !info.state.is_from_broker();
        let Some(head) =
            Head::read(&frame).filter(|head| is_client() && !milena_console::is_own_client_id(head.client_id))
        else {
            return execute(node, info, frame).await;
        };
        if head.key == api::API_VERSIONS {
            // Only this request shows whether the peer is a broker.
            let client_id = head.client_id.to_owned();
            let reply = execute(node, info, frame).await;
            if is_client() {
                self.remember(info, &client_id);
            }
            return reply;
        }

        self.remember(info, head.client_id);
        let mut cleared = self.cleared.subscribe();
        match self.judge(node, info, head, &frame).await {
            None => execute(node, info, frame).await,
            Some(Verdict::Reply(reply)) => reply,
            Some(Verdict::Delay(time)) => {
                _ = timeout(time, cleared.changed()).await;
                execute(node, info, frame).await
            }
            Some(Verdict::LoseResponse) => {
                execute_to_end(node, info, frame).await;
                closed_by_rule()
            }
        }
    }

    /// Returns `None` if no rule fires. The handler then also refuses a malformed request.
    async fn judge(&self, node: &Arc<Node>, info: &ConnectionInfo, head: Head<'_>, frame: &[u8]) -> Option<Verdict> {
        let mut rules: Vec<Rule> =
            self.rules.lock().iter().filter(|rule| rule.selects(head.key, node.id, head.client_id)).cloned().collect();
        if rules.is_empty() {
            return None;
        }
        let mut request = Request::read(head, frame)?;
        if let Some((group, member)) = share::fetching_member(&request) {
            share::add_partitions(&mut request, &node.shares.partitions_of_session(group, member));
        }

        // A Fetch within a session omits partitions. After this error, the client sends all of them.
        if request.continues_fetch_session() && rules.iter().any(Rule::needs_partitions) {
            // The launcher's response removes the rules that other nodes have used up.
            (self.claim)(Vec::new()).await;
            return fail(node, info, &request, ResponseError::FetchSessionIdNotFound.code()).await.map(Verdict::Reply);
        }

        let names_topic = |name: &str| request.names_topic(name, node.image().topics.by_name(name).map(|it| it.id));
        rules.retain(|rule| {
            let can_fire = !matches!(rule.effect, Effect::Fail(code) if failure::response(&request, code).is_none());
            can_fire && rule.topic.as_deref().is_none_or(names_topic)
        });
        if rules.is_empty() {
            return None;
        }
        let fired = (self.claim)(rules.iter().map(|rule| rule.id).collect()).await?;
        let effect = rules.iter().find(|rule| rule.id == fired)?.effect;

        let (verdict, what) = match effect {
            Effect::Fail(code) => {
                (Verdict::Reply(fail(node, info, &request, code).await?), format!("fails with {}", errors::name(code)))
            }
            Effect::LoseRequest => (Verdict::Reply(closed_by_rule()), "is lost".to_owned()),
            Effect::LoseResponse => (Verdict::LoseResponse, "loses its response".to_owned()),
            Effect::Delay { ms } => (Verdict::Delay(Duration::from_millis(ms)), format!("waits for {ms} ms")),
        };
        let (api, client_id) = (api::find(head.key)?.name, head.client_id);
        tracing::info!(target: "milena", "Rule {fired} of milena dev: {api} of the client {client_id:?} {what}");
        Some(verdict)
    }
}

impl Interceptor for Faults {
    fn dispatch<'a>(&'a self, node: &'a Arc<Node>, info: &'a ConnectionInfo, frame: BytesMut) -> BoxFuture<'a, Reply> {
        Box::pin(self.serve(node, info, frame))
    }
}

fn closed_by_rule() -> Reply {
    Reply::Close("a rule of milena dev has fired".to_owned())
}

async fn execute_to_end(node: &Arc<Node>, info: &ConnectionInfo, frame: BytesMut) -> Reply {
    let mut reply = execute(node, info, frame).await;
    while let Reply::Later(later) = reply {
        reply = later.await;
    }
    reply
}

/// The reply with which a request fails.
async fn fail(node: &Arc<Node>, info: &ConnectionInfo, request: &Request<'_>, code: i16) -> Option<Reply> {
    if request.head.key == ApiKey::Produce as i16 && request.body.get("Acks") == Some(&Value::Number(0)) {
        // As in Kafka: the client expects no response.
        return Some(closed_by_rule());
    }

    if let Some(body) = share::session_update(request) {
        execute_to_end(node, info, request.with_body(&body)?).await;
    }

    // Clients ignore a Metadata response without brokers, so the handler supplies them.
    let cluster = if request.head.key == ApiKey::Metadata as i16 {
        Some(execute(node, info, request.with_body(&Struct::default())?).await)
    } else {
        None
    };
    let (mut body, errors) = failure::response(request, code)?;
    if let Some(Reply::Response(frame, _)) = &cluster {
        let cluster = request.read_response(frame)?;
        for name in ["Brokers", "ClusterId", "ControllerId"] {
            body.0.extend(cluster.get(name).map(|value| (name, value.clone())));
        }
    }
    let outcome = Outcome { errors: vec![(code, errors)], is_replication: false };
    Some(Reply::Response(request.response_frame(&body)?, outcome))
}
