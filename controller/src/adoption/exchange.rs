//! Exchanges notes on the controllers' listener. Every node polls every controller, and sends its own note in the
//! request.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    decide::PeerState,
    kafka,
    note::{Choice, Note},
};
use crate::{
    config::VoterAddress,
    peers::{
        Peers,
        answering::RequestHandler,
        greeting::{ANY_NODE, Standing},
        link::Link,
        message::{Request, Response},
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const KAFKA_POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum nodes whose notes are kept. A caller can claim any `node.id`.
const NODES_MAX: usize = 10_000;

/// The state that all connections of this node share.
pub(super) struct Exchange {
    pub(super) peers: Arc<Peers>,
    pub(super) gone: BTreeSet<i32>,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub(super) own: Note,
    /// The choice that this node has checked.
    pub(super) choice: Option<Arc<Choice>>,
    pub(super) heard: BTreeMap<i32, PeerState>,
    /// The nodes that no longer need this node: both have finished, and both know it.
    pub(super) told: BTreeSet<i32>,
    /// The addresses at which other nodes have responded.
    pub(super) addresses: BTreeMap<i32, VoterAddress>,
}

impl Exchange {
    /// Polls one address for ever. `key` is the node's id, or a negative number while the id is unknown.
    pub(super) async fn call(self: Arc<Self>, mut key: i32, host: String, port: u16) {
        loop {
            let reason = match Link::greet(&self.peers, &host, port, key.max(ANY_NODE)).await {
                Ok(link) => {
                    if key < 0 {
                        identify(&mut self.state.lock().heard, key, link.welcome.node.id, self.peers.me.id);
                        key = link.welcome.node.id;
                    }
                    if key == self.peers.me.id {
                        return;
                    }
                    let address = VoterAddress { node_id: key, host: host.clone(), port };
                    self.state.lock().addresses.insert(key, address);
                    self.exchange_notes(link).await
                }
                Err(error) => {
                    // Kafka logs an error for each greeting, so it gets no second one while it runs.
                    while let Some(kafka) = Box::pin(kafka::probe(&self.peers.connector, &host, port)).await {
                        self.record(key, kafka);
                        sleep(KAFKA_POLL_INTERVAL).await;
                    }
                    error.to_string()
                }
            };
            self.record(key, PeerState::Silent(format!("{host}:{port}: {reason}")));
            sleep(RECONNECT_DELAY).await;
        }
    }

    /// Exchanges notes until the connection fails, and returns the reason.
    async fn exchange_notes(&self, mut link: Link) -> String {
        let id = link.welcome.node.id;
        loop {
            let own = self.state.lock().own.clone();
            let heard = match link.call(&Request::Move(own.encode()), TIMEOUT).await {
                Ok(Response::Move(note)) => Note::decode(&note).map(|note| PeerState::Note(note.into())),
                Ok(Response::Running { founder: None, .. }) => Some(PeerState::Empty),
                Ok(Response::Running { founder: Some(founder), is_adopted, leads }) => {
                    Some(PeerState::Milena { founder: founder.as_u128(), is_adopted, leads })
                }
                Ok(Response::Refused(reason)) => return reason,
                Ok(_) => None,
                Err(error) => return error.to_string(),
            };
            let Some(heard) = heard else { return "its response cannot be decoded".to_owned() };
            if own.is_done && !matches!(&heard, PeerState::Note(note) if !note.is_done) {
                self.state.lock().told.insert(id);
            }
            self.record(id, heard);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fetches the choice of another node, or the records of a running controller. `None` if the request fails.
    pub(super) async fn fetch(&self, id: i32) -> Option<Bytes> {
        let address = self.state.lock().addresses.get(&id).cloned()?;
        let mut link = Link::greet(&self.peers, &address.host, address.port, id).await.ok()?;
        let Ok(Response::Move(bytes)) = link.call(&Request::Choice, TIMEOUT).await else { return None };
        Some(bytes)
    }

    pub(super) fn record(&self, id: i32, heard: PeerState) {
        let mut state = self.state.lock();
        // A mark is on disk, and still counts when its node is silent.
        let is_durable =
            |known: &PeerState| matches!(known, PeerState::Note(note) if note.marked.is_some() || note.is_done);
        let stays = matches!(heard, PeerState::Silent(_)) && state.heard.get(&id).is_some_and(is_durable);
        let has_capacity = state.heard.len() < NODES_MAX || state.heard.contains_key(&id);
        if !stays && has_capacity {
            state.heard.insert(id, heard);
        }
    }
}

/// Replaces the `key` of an address with the `id` of the node there. The exchange still waits for that node's first note.
fn identify(heard: &mut BTreeMap<i32, PeerState>, key: i32, id: i32, me: i32) {
    heard.remove(&key);
    if id != me {
        heard.entry(id).or_insert(PeerState::Connecting);
    }
}

impl RequestHandler for Exchange {
    /// A new node must not form a second cluster during the migration.
    fn standing(&self) -> Standing {
        Standing::Starting
    }

    async fn confirms_leadership(&self) -> bool {
        false
    }

    async fn handle(&self, request: Request, _: tokio::time::Instant) -> Response {
        match request {
            Request::Move(note) => {
                let Some(note) = Note::decode(&note) else {
                    return Response::Refused("the migration status cannot be decoded".into());
                };
                let (id, is_done) = (note.node.id, note.is_done);
                self.record(id, PeerState::Note(note.into()));
                let mut state = self.state.lock();
                if is_done && state.own.is_done && state.heard.contains_key(&id) {
                    state.told.insert(id);
                }
                Response::Move(state.own.encode())
            }
            Request::Choice => {
                Response::Move(self.state.lock().choice.as_ref().map(|it| it.bytes().clone()).unwrap_or_default())
            }
            Request::Join { member, .. } => {
                // A broker has no listener. This request shows that no Kafka runs in its place.
                if self.peers.address(member.id).is_none() {
                    self.record(member.id, PeerState::Empty);
                }
                Response::NotLeader { leader: None }
            }
            _ => Response::Refused("it is migrating between Apache Kafka and Milena".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_awaited_between_its_greeting_and_its_note() {
        let mut heard = BTreeMap::from([
            (-1, PeerState::Connecting),
            (-2, PeerState::Connecting),
            (-3, PeerState::Connecting),
            (3, PeerState::Empty),
        ]);
        (1..=3).for_each(|id| identify(&mut heard, -id, id, 1));
        assert_eq!(heard, BTreeMap::from([(2, PeerState::Connecting), (3, PeerState::Empty)]));
    }
}
