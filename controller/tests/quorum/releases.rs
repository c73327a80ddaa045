//! Nodes of other releases, played by bytes on a socket.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use milena_metadata::{Record, image::MILENA_VERSION, record::FeatureLevelRecord};

use super::*;

fn exchange(socket: &mut TcpStream, message: &[u8]) -> Vec<u8> {
    socket.write_all(&[&(message.len() as u32).to_be_bytes()[..], message].concat()).unwrap();
    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut response = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut response).unwrap();
    response
}

/// The reason in a response that refuses.
fn refusal(response: &[u8]) -> Option<String> {
    (response[0] == 0).then(|| String::from_utf8_lossy(&response[5..]).into_owned())
}

/// Opens a connection in the name of a broker whose release supports `milena.version` up to `level`, or does not know
/// that feature. The error is the controller's reason.
pub(super) fn greet(port: u16, id: i32, level: Option<i16>) -> Result<TcpStream, String> {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    refusal(&exchange(&mut socket, &hello(id, level))).map_or(Ok(socket), Err)
}

fn hello(id: i32, level: Option<i16>) -> Vec<u8> {
    let (key, version, nothing, anybody) = (0x4D4C_u16, 1_u16, [0; 16], -1_i32);
    let no_cluster = [&0_u32.to_be_bytes()[..], &nothing].concat();
    let node = [&id.to_be_bytes()[..], &nothing].concat();
    let mut hello =
        [&key.to_be_bytes()[..], &version.to_be_bytes(), &no_cluster, &node, &anybody.to_be_bytes()].concat();
    if let Some(level) = level {
        // No start, incarnation or member. A profile with the levels, without the controller role and without voters.
        hello.extend([&[0, 0, 0, 1, 0, 0][..], &level.to_be_bytes(), &[0; 5]].concat());
        // It reads reports of progress, has no log, and supports share groups and the levels of Kafka 4.4.
        hello.extend([1, 0, 1, 1]);
    }
    hello
}

pub(super) fn level(feature_level: i16) -> Record {
    Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level })
}

#[tokio::test]
async fn a_release_without_the_level_of_the_cluster_is_refused_with_the_reason() {
    for feature_level in [9, 10] {
        let nodes = Nodes::new(1);
        let config = ControllerConfig { bootstrap_records: vec![level(feature_level)], ..nodes.config(1) };
        let controller = nodes.start_with(1, config).await;
        broker(&controller, ELSEWHERE).await;

        for highest in [None, Some(8), Some(9), Some(10), Some(99)] {
            let max = highest.unwrap_or(0);
            let refusal = greet(nodes.voters[0].port, 4, highest).err();
            assert_eq!(refusal.is_some(), max < feature_level, "{max} at level {feature_level}");
            let expected = format!("level {feature_level}, but node 4 supports only the levels 0 to {max}. Upgrade");
            assert!(refusal.is_none_or(|reason| reason.contains(&expected)));
        }
    }
}

/// Releases with level 9 refuse a node without these flags.
#[tokio::test]
async fn a_greeting_has_the_flags_that_earlier_releases_check() {
    let nodes = Nodes::new(1);
    let _controller = nodes.start(1).await;
    let mut socket = TcpStream::connect(("127.0.0.1", nodes.voters[0].port)).unwrap();
    let welcome = exchange(&mut socket, &hello(4, Some(10)));
    // Those releases do not read the id of the last entry, which ends the message: a flag, a term and an index.
    let known = &welcome[..welcome.len() - (1 + 8 + 8)];
    // Three flags, no authorizer, and the time.
    assert!(known.ends_with(&[&[1, 1, 1, 0, 1][..], &1_000_000_i64.to_be_bytes()].concat()), "{welcome:?}");
}

/// The follower acknowledged the entry, ended when it was committed, and never started again.
#[tokio::test]
async fn unknown_records_and_messages_are_refused_and_the_node_goes_on() {
    let nodes = Nodes::new(1);
    let controller = nodes.start(1).await;
    broker(&controller, ELSEWHERE).await;
    let mut socket = greet(nodes.voters[0].port, 4, Some(milena_metadata::image::MILENA_VERSION_MAX)).unwrap();
    assert!(refusal(&exchange(&mut socket, &[99])).unwrap().contains("does not support this request"));

    let (term, index) = (9_u64.to_be_bytes(), 0_u64.to_be_bytes());
    let vote = [&term[..], &4_i32.to_be_bytes(), &[0; 16], &[1]].concat();
    // One entry with one record of type 99.
    let entries = [&1_u32.to_be_bytes()[..], &term, &index, &[1], &4_u32.to_be_bytes(), &[3, 1, 99, 0]].concat();
    let append = [&[3][..], &vote, &[0, 0], &entries].concat();
    assert!(refusal(&exchange(&mut socket, &append)).unwrap().contains("unknown metadata record type 99"));
    create_topic(&controller, "after").await;
}
