//! `milena check` refuses what a start refuses.

use super::cluster::SASL;
use super::node::{MUTUAL, fails, nodes};

#[test]
fn check_and_start_refuse_the_same_files() {
    let [mut node] = nodes();
    let without_semicolon = SASL.replace("user_broker=right;", "user_broker=right");
    for (settings, reason) in [
        ([MUTUAL, "ssl.keystore.location=absent.pem"], "absent.pem"),
        ([MUTUAL, "ssl.truststore.password=other"], "password was incorrect"),
        ([without_semicolon.as_str(), ""], "not terminated by semi-colon"),
        ([SASL, "sasl.enabled.mechanisms=GSSAPI"], "GSSAPI"),
    ] {
        fails(node.check(&settings), reason);
        node.refuses(&settings, reason);
    }

    node.start(&[MUTUAL]).serves();
    node.check(&[MUTUAL]).unwrap();
    let other = [MUTUAL, &format!("node.id=5 | controller.quorum.voters=5@{}", node.controller)];
    fails(node.check(&other), "Stored node id 0");
    node.refuses(&other, "Stored node id 0");
}

#[test]
fn check_names_a_certificate_that_other_nodes_refuse() {
    let [node, _] = nodes();
    assert!(!node.check(&[MUTUAL]).unwrap().contains("warning"));
    fails(node.check(&[MUTUAL, "ssl.keystore.location=foreign.pem"]), "connect to each other");
    for (setting, listener) in [
        ("listener.name.controller.ssl.keystore.location=alice.pem", "CONTROLLER"),
        ("advertised.listeners=BROKER://elsewhere:9092", "BROKER"),
    ] {
        let printed = node.check(&[MUTUAL, setting]).unwrap();
        let warning = format!("warning: Other nodes will reject the certificate of the listener {listener}");
        assert!(printed.contains(&warning), "{printed}");
    }
}
