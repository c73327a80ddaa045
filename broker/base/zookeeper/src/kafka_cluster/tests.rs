use bytes::{Buf, BufMut};
use milena_net::{Listener, PeerStream, listener::SocketOptions};

use super::*;

const NO_NODE: i32 = -101;
const NO_AUTH: i32 = -102;

/// A ZooKeeper that only reads.
#[derive(Default)]
struct Server {
    /// The data and the names of the children, by path.
    znodes: BTreeMap<String, (String, BTreeSet<String>)>,
    forbidden: &'static str,
    /// The first session breaks at this path.
    breaks_at: &'static str,
    /// The server responds to requests for partition states only when this many of them have arrived.
    states_at_once: usize,
}

impl Server {
    fn add(&mut self, mut path: &str, data: &str) {
        self.znodes.entry(path.to_owned()).or_default().0 = data.to_owned();
        while let Some((parent, name)) = path.rsplit_once('/') {
            self.znodes.entry(parent.to_owned()).or_default().1.insert(name.to_owned());
            path = parent;
        }
    }

    async fn read(mut self, chroot: &str) -> Result<KafkaCluster, Error> {
        let listener = listen();
        // The second server is the first one again.
        let connect_string = format!("{0},{0}{chroot}", listener.address());
        let serving = async {
            loop {
                self.serve(listener.accept().await.unwrap().into()).await;
            }
        };
        tokio::select! {
            outcome = read_kafka(&connect_string, Duration::ZERO) => outcome,
            () = serving => unreachable!(),
        }
    }

    async fn serve(&mut self, mut stream: PeerStream) -> Option<()> {
        stream.receive(1000).await.ok()??;
        stream.send(&[1; 36]).await.ok()?;

        let mut held = Vec::new();
        loop {
            let mut request = stream.receive(1000).await.ok()??;
            let (xid, op_code) = (request.get_i32(), request.get_i32());
            assert!([4, 8, -11].contains(&op_code), "request {op_code} may write");
            let path = std::str::from_utf8(request.get(4..request.len().max(1) - 1).unwrap_or(b"closing")).unwrap();
            if path == self.breaks_at {
                self.breaks_at = "";
                return None;
            }

            held.push(self.respond(xid, op_code, path));
            if !path.ends_with("/state") || held.len() >= self.states_at_once {
                for response in held.drain(..) {
                    stream.send(&response).await.ok()?;
                }
            }
        }
    }

    fn respond(&self, xid: i32, op_code: i32, path: &str) -> Vec<u8> {
        let mut out = [&xid.to_be_bytes()[..], &[0; 8]].concat();
        let put_text = |out: &mut Vec<u8>, text: &str| {
            out.put_i32(text.len() as i32);
            out.put_slice(text.as_bytes());
        };
        match self.znodes.get(path) {
            None => out.put_i32(NO_NODE),
            Some(_) if path == self.forbidden => out.put_i32(NO_AUTH),
            Some((data, children)) if op_code == 4 => {
                out.put_i32(0);
                put_text(&mut out, data);
                out.put_bytes(0, 56);
                out.put_i32(children.len() as i32);
            }
            Some((_, children)) => {
                out.put_i32(0);
                out.put_i32(children.len() as i32);
                for name in children {
                    put_text(&mut out, name);
                }
            }
        }
        out
    }
}

fn listen() -> Listener {
    let options = SocketOptions { send_buffer_bytes: -1, receive_buffer_bytes: -1, backlog: 5 };
    Listener::bind(&["127.0.0.1"], 0, options).unwrap().remove(0)
}

fn kafka() -> Server {
    let mut server = Server::default();
    for (path, data) in [
        ("/k/cluster/id", r#"{"version":"1","id":"the id"}"#),
        ("/k/brokers/ids/7", "{}"),
        ("/k/brokers/topics/partitions", "topic"),
        ("/k/brokers/topics/partitions/partitions/0/state", "state"),
        ("/k/brokers/topics/partitions/partitions/1", ""),
        ("/k/config/changes/config_change_1", "change"),
        ("/k/config/users/a/clients/b", "quota"),
        ("/k/kafka-acl/Topic/t", "literal"),
        ("/k/kafka-acl-extended/prefixed/Topic/t", "prefixed"),
    ] {
        server.add(path, data);
    }
    server
}

#[tokio::test]
async fn reads_the_znodes_of_kafka_and_lists_its_living_brokers() {
    let cluster = kafka().read("/k").await.unwrap();
    assert_eq!(cluster.cluster_id().as_deref(), Some("the id"));
    assert_eq!(cluster.living_brokers, ["7".to_owned()].into());

    let below = |parent| {
        let with_data = cluster.below(parent).filter(|(_, znode)| !znode.data.is_empty());
        with_data.map(|(path, znode)| format!("{path}={}", String::from_utf8_lossy(&znode.data))).collect::<Vec<_>>()
    };
    assert_eq!(below("/brokers/topics"), ["partitions=topic", "partitions/partitions/0/state=state"]);
    assert_eq!(below("/config"), ["users/a/clients/b=quota"]);
    assert_eq!(below("/kafka-acl"), ["Topic/t=literal"]);
    assert_eq!(below("/kafka-acl-extended"), ["prefixed/Topic/t=prefixed"]);
}

#[tokio::test]
async fn another_chroot_has_no_cluster() {
    assert_eq!(kafka().read("/other").await.unwrap(), KafkaCluster::default());
}

#[tokio::test]
async fn a_forbidden_znode_is_an_error() {
    for forbidden in ["/k/brokers/ids", "/k/config/users", "/k/kafka-acl/Topic/t"] {
        let outcome = Server { forbidden, ..kafka() }.read("/k").await;
        assert!(matches!(&outcome, Err(Error::Refused { path, .. }) if path == forbidden), "{outcome:?}");
    }
}

#[tokio::test]
async fn the_reading_begins_again_after_a_broken_connection() {
    let again = Server { breaks_at: "/k/kafka-acl/Topic/t", ..kafka() }.read("/k").await.unwrap();
    assert_eq!(again, kafka().read("/k").await.unwrap());
}

#[tokio::test]
async fn hundreds_of_requests_share_a_round_trip() {
    let mut server = Server { states_at_once: 400, ..Server::default() };
    for index in 0..2000 {
        server.add(&format!("/brokers/topics/t/partitions/{index}/state"), &index.to_string());
    }

    let cluster = server.read("").await.unwrap();
    let is_right = |(path, znode): &(&str, &KafkaZnode)| path.as_bytes() == [&znode.data[..], b"/state"].concat();
    assert_eq!(cluster.below("/brokers/topics/t/partitions").filter(is_right).count(), 2000);
}

#[tokio::test]
async fn a_server_that_hangs_up_is_named() {
    let listener = listen();
    let server = listener.address();
    let reading = tokio::spawn(async move { read_kafka(&server.to_string(), Duration::ZERO).await });
    drop(listener.accept().await.unwrap());

    let error = reading.await.unwrap().unwrap_err().to_string();
    assert!(error.starts_with(&format!("ZooKeeper does not respond at {server} (")), "{error}");
}
