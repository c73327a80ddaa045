//! Exchanges notes on the controllers' listener. Every node asks every controller, and its request carries its own note.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    decide::Heard,
    kafka,
    note::{Choice, Note},
};
use crate::{
    config::VoterAddress,
    peers::{
        Peers,
        answering::Answering,
        greeting::{ANYBODY, Standing},
        link::Link,
        message::{Answer, Request},
    },
};

const ASK_AGAIN: Duration = Duration::from_millis(100);
const CONNECT_AGAIN: Duration = Duration::from_millis(200);
const ASK_KAFKA_AGAIN: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum nodes whose notes are kept: a caller can say any `node.id`.
const NODES_MAX: usize = 10_000;

/// What the connections of one node share.
pub(super) struct Exchange {
    pub(super) peers: Arc<Peers>,
    pub(super) gone: BTreeSet<i32>,
    pub(super) state: Mutex<State>,
}

pub(super) struct State {
    pub(super) own: Note,
    /// The choice that this node has checked.
    pub(super) choice: Option<Arc<Choice>>,
    pub(super) heard: BTreeMap<i32, Heard>,
    /// The nodes that need this one no more: both have finished, and both know it.
    pub(super) told: BTreeSet<i32>,
    /// Where other nodes have answered.
    pub(super) addresses: BTreeMap<i32, VoterAddress>,
}

impl Exchange {
    /// Keeps asking at one address. `key` is the node's id, or a negative number while that is unknown.
    pub(super) async fn call(self: Arc<Self>, mut key: i32, host: String, port: u16) {
        loop {
            let reason = match Link::greet(&self.peers, &host, port, key.max(ANYBODY)).await {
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
                    self.converse(link).await
                }
                Err(error) => {
                    // Kafka logs an error for each greeting, so it gets no second one while it runs.
                    while let Some(kafka) = Box::pin(kafka::look(&self.peers.connector, &host, port)).await {
                        self.hear(key, kafka);
                        sleep(ASK_KAFKA_AGAIN).await;
                    }
                    error.to_string()
                }
            };
            self.hear(key, Heard::Silent(format!("{host}:{port}: {reason}")));
            sleep(CONNECT_AGAIN).await;
        }
    }

    /// Exchanges notes until the connection is of no use, and returns the reason.
    async fn converse(&self, mut link: Link) -> String {
        let id = link.welcome.node.id;
        loop {
            let own = self.state.lock().own.clone();
            let heard = match link.call(&Request::Move(own.encode()), TIMEOUT).await {
                Ok(Answer::Move(note)) => Note::decode(&note).map(|note| Heard::Note(note.into())),
                Ok(Answer::Running { founder: None, .. }) => Some(Heard::Empty),
                Ok(Answer::Running { founder: Some(founder), is_adopted, leads }) => {
                    Some(Heard::Milena { founder: founder.as_u128(), is_adopted, leads })
                }
                Ok(Answer::Refused(reason)) => return reason,
                Ok(_) => None,
                Err(error) => return error.to_string(),
            };
            let Some(heard) = heard else { return "its response cannot be decoded".to_owned() };
            if own.is_done && !matches!(&heard, Heard::Note(note) if !note.is_done) {
                self.state.lock().told.insert(id);
            }
            self.hear(id, heard);
            sleep(ASK_AGAIN).await;
        }
    }

    /// The choice of another node, or the records of a running controller; `None` if it cannot be had at the moment.
    pub(super) async fn fetch(&self, id: i32) -> Option<Bytes> {
        let address = self.state.lock().addresses.get(&id).cloned()?;
        let mut link = Link::greet(&self.peers, &address.host, address.port, id).await.ok()?;
        let Ok(Answer::Move(bytes)) = link.call(&Request::Choice, TIMEOUT).await else { return None };
        Some(bytes)
    }

    pub(super) fn hear(&self, id: i32, heard: Heard) {
        let mut state = self.state.lock();
        // A mark is on disk, and still counts when its node is silent.
        let is_durable = |known: &Heard| matches!(known, Heard::Note(note) if note.marked.is_some() || note.is_done);
        let stays = matches!(heard, Heard::Silent(_)) && state.heard.get(&id).is_some_and(is_durable);
        let has_room = state.heard.len() < NODES_MAX || state.heard.contains_key(&id);
        if !stays && has_room {
            state.heard.insert(id, heard);
        }
    }
}

/// Replaces the `key` of an address with the `id` of the node there. The exchange still waits for that node's first note.
fn identify(heard: &mut BTreeMap<i32, Heard>, key: i32, id: i32, me: i32) {
    heard.remove(&key);
    if id != me {
        heard.entry(id).or_insert(Heard::Asked);
    }
}

impl Answering for Exchange {
    /// A new node must not form a cluster beside this one.
    fn standing(&self) -> Standing {
        Standing::Starting
    }

    async fn confirms_leadership(&self) -> bool {
        false
    }

    async fn answer(&self, request: Request, _: tokio::time::Instant) -> Answer {
        match request {
            Request::Move(note) => {
                let Some(note) = Note::decode(&note) else {
                    return Answer::Refused("the migration status cannot be decoded".into());
                };
                let (id, is_done) = (note.node.id, note.is_done);
                self.hear(id, Heard::Note(note.into()));
                let mut state = self.state.lock();
                if is_done && state.own.is_done && state.heard.contains_key(&id) {
                    state.told.insert(id);
                }
                Answer::Move(state.own.encode())
            }
            Request::Choice => {
                Answer::Move(self.state.lock().choice.as_ref().map(|it| it.bytes().clone()).unwrap_or_default())
            }
            Request::Join { member, .. } => {
                // A broker has no listener. This request shows that no Kafka runs in its place.
                if self.peers.address(member.id).is_none() {
                    self.hear(member.id, Heard::Empty);
                }
                Answer::NotLeader { leader: None }
            }
            _ => Answer::Refused("it is migrating between Apache Kafka and Milena".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_awaited_between_its_greeting_and_its_note() {
        let mut heard = BTreeMap::from([(-1, Heard::Asked), (-2, Heard::Asked), (-3, Heard::Asked), (3, Heard::Empty)]);
        (1..=3).for_each(|id| identify(&mut heard, -id, id, 1));
        assert_eq!(heard, BTreeMap::from([(2, Heard::Asked), (3, Heard::Empty)]));
    }
}
