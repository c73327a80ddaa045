//! A node beside a controller of a release without `milena.version` 9, which is played by bytes on a socket.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

use milena_test_nodes::{Nodes, Voters};

/// Responds to a greeting as controller 2 of release 0.1.0.
fn welcome(mut socket: TcpStream) -> io::Result<()> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    socket.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize])?;

    // No cluster id, the node, no member or founder, and a quorum that has had a leader.
    let welcome = [&[1, 0, 0, 0, 0, 0, 0, 0, 2][..], &[0; 33], &[2]].concat();
    socket.write_all(&[&(welcome.len() as u32).to_be_bytes()[..], &welcome].concat())
}

#[test]
fn a_node_beside_an_older_controller_says_what_to_do_and_writes_nothing() {
    let mut nodes = Nodes::new(3, Voters::Fixed);
    nodes.set(1, "initial.broker.registration.timeout.ms=1");
    let listener = TcpListener::bind(nodes.controller_address(2)).unwrap();
    thread::spawn(move || listener.incoming().try_for_each(|socket| welcome(socket?)));

    nodes.launch(1);
    assert_eq!(nodes.until_ended(1), Some(1));
    let log = nodes.log(1);
    assert!(log.contains("node 2 runs an older Milena release") && log.contains("stop all nodes"), "{log}");
    assert!(!nodes.log_dir(1).exists());
}
