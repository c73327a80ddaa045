//! Tracks which broker incarnations are connected to this controller, and so are running.
//!
//! A broker registers with an incarnation id, and sends it whenever it connects to a controller. While the registered
//! incarnation is connected, another process with its `node.id` is refused: it has a copy of the disk, or a
//! configuration whose id was not changed. After a crash the operating system closes the connections, so the next start
//! is accepted at once. The open connections of a failed machine count until its broker is fenced.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use uuid::Uuid;

use super::{Peers, greeting::Hello};

/// The number of incoming connections for each incarnation id.
#[derive(Debug, Default)]
pub(super) struct Incarnations(Mutex<BTreeMap<Uuid, usize>>);

/// Counts a connection until it is dropped.
pub(super) struct Connected<'a> {
    incarnations: &'a Incarnations,
    id: Option<Uuid>,
}

impl Incarnations {
    fn connected(&self, id: Option<Uuid>) -> Connected<'_> {
        if let Some(id) = id {
            *self.0.lock().entry(id).or_default() += 1;
        }
        Connected { incarnations: self, id }
    }
}

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut connections = self.incarnations.0.lock();
        if let Some(count) = connections.get_mut(&id) {
            *count -= 1;
            if *count == 0 {
                connections.remove(&id);
            }
        }
    }
}

impl Peers {
    /// Counts a connection from the caller until the result is dropped.
    pub(super) fn connected(&self, hello: &Hello) -> Connected<'_> {
        self.incarnations.connected(hello.incarnation_id)
    }

    /// Whether this broker incarnation runs in this process, or is connected to it.
    pub(crate) fn is_connected(&self, id: Uuid) -> bool {
        self.incarnation_id == Some(id) || self.has_connection_of(id)
    }

    fn has_connection_of(&self, id: Uuid) -> bool {
        self.incarnations.0.lock().contains_key(&id) || self.reversed.has_incarnation(id)
    }

    /// The reason to refuse the caller if another process runs as the registered broker with its id.
    pub(super) fn duplicate_broker(&self, hello: &Hello) -> Option<String> {
        let image = self.published.image();
        let registered = image.brokers.get(hello.from.id).filter(|broker| !broker.fenced)?;
        let id = registered.incarnation_id;
        let is_another = hello.incarnation_id.is_some_and(|caller| caller != id);
        (is_another && !registered.in_controlled_shutdown && self.has_connection_of(id)).then(|| {
            let listener = registered.end_points.first();
            let address = listener.map_or_else(String::new, |it| format!(" at {}:{}", it.host, it.port));
            format!(
                "another process is running as broker {}{address}. Stop it, or give this node a different node.id",
                registered.id
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use milena_metadata::{
        MetadataImage, Record,
        image::MILENA_VERSION_MAX,
        record::{BrokerEndpoint, RegisterBrokerRecord},
    };
    use milena_net::{
        PeerStream,
        listener::{Listener, SocketOptions},
    };
    use milena_storage::env::ManualClock;

    use super::*;
    use crate::peers::{
        answering::{RequestHandler, serve},
        greeting::{Standing, Welcome},
        message::{Request, Response, Role},
        profile::Profile,
    };
    use crate::{changes::Published, config::ControllerConfig, node::NodeId};

    const RUNNING: Uuid = Uuid::from_u128(7);

    fn peers(fenced: bool) -> Arc<Peers> {
        let listener = BrokerEndpoint { name: "A".into(), host: "there".into(), port: 9092, security_protocol: 0 };
        let record = RegisterBrokerRecord {
            broker_id: 4,
            is_migrating_zk_broker: false,
            incarnation_id: RUNNING,
            broker_epoch: 1,
            end_points: vec![listener],
            features: Vec::new(),
            rack: None,
            fenced,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        };
        let image = MetadataImage::from_records(&[Record::RegisterBroker(record)], 1, 1);
        let config = ControllerConfig::new(1, Uuid::from_u128(1), None, "/data");
        Peers::on_empty_disk(&config, Arc::new(Published::new(Arc::new(image))))
    }

    fn hello(id: i32, incarnation: Option<u128>) -> Hello {
        let from = NodeId { id, directory_id: Uuid::from_u128(9) };
        let profile = Profile { levels: (0, MILENA_VERSION_MAX), ..Profile::default() };
        Hello { incarnation_id: incarnation.map(Uuid::from_u128), profile, ..Hello::new(from, 1) }
    }

    #[test]
    fn another_process_is_refused_while_the_registered_one_is_connected() {
        let peers = peers(false);
        assert_eq!(peers.duplicate_broker(&hello(4, Some(8))), None, "the one before has ended");
        let connections = [(); 2].map(|()| peers.incarnations.connected(Some(RUNNING)));
        assert!(peers.duplicate_broker(&hello(4, Some(8))).unwrap().contains("broker 4 at there:9092"));
        assert_eq!(peers.duplicate_broker(&hello(4, Some(7))), None, "itself");
        assert_eq!(peers.duplicate_broker(&hello(5, Some(8))), None, "another node");
        assert_eq!(peers.duplicate_broker(&hello(4, None)), None, "a node without a broker");
        let [first, second] = connections;
        drop(first);
        assert!(peers.duplicate_broker(&hello(4, Some(8))).is_some());
        drop(second);
        assert_eq!(peers.duplicate_broker(&hello(4, Some(8))), None);
    }

    /// Accepts every change.
    struct Accepting;

    impl RequestHandler for Accepting {
        fn standing(&self) -> Standing {
            Standing::Formed
        }

        async fn confirms_leadership(&self) -> bool {
            true
        }

        async fn handle(&self, _: Request, _: tokio::time::Instant) -> Response {
            Response::Joined
        }
    }

    /// The controller looked for a second process only at the greeting. A delayed registration then displaced the running broker.
    #[tokio::test]
    async fn an_earlier_process_changes_nothing_once_the_registered_one_has_connected() {
        let peers = peers(false);
        let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 1 };
        let listener = Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0);
        let (port, clock) = (listener.address().port(), Arc::new(ManualClock::default()));
        tokio::spawn(serve(vec![(listener, crate::Access::default())], clock, Arc::clone(&peers), Arc::new(Accepting)));

        let mut earlier = PeerStream::connect("127.0.0.1", port, Duration::from_mins(1)).await.unwrap();
        let mut call = async |message: &[u8]| {
            earlier.send(message).await.unwrap();
            earlier.receive(1 << 20).await.unwrap()
        };
        let hello = hello(4, Some(8));
        assert!(Welcome::decode(call(&hello.encode()).await.unwrap()).unwrap().is_ok());
        let change = Request::Join { member: hello.from, role: Role::Observer }.encode();
        assert_eq!(call(&change).await.and_then(Response::decode), Some(Response::Joined));

        let _running = peers.incarnations.connected(Some(RUNNING));
        assert_eq!(call(&change).await, None);
    }

    #[test]
    fn a_connection_that_a_lost_machine_left_open_counts_until_its_broker_is_fenced() {
        let peers = peers(true);
        let _open = peers.incarnations.connected(Some(RUNNING));
        assert_eq!(peers.duplicate_broker(&hello(4, Some(8))), None);
    }
}
