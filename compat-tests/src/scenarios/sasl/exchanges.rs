//! SaslHandshake (17) and SaslAuthenticate (36) on listeners with SASL.

use bytes::Bytes;
use kafka_protocol::messages::{ApiVersionsRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use serde_json::{Value, json};

use self::Sent::{Bare, Expecting, Handshake, Message, Metadata, Versions};
use super::{SASL_LISTENERS, clients::create_users_and_topic, log_in, open_listener};
use crate::{
    Outcome,
    context::Context,
    raw::{Connection, requests::metadata, text},
    scenarios::{Scenario, api_versions::call_expecting, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("sasl/order-of-requests", SASL_LISTENERS, order),
    with("sasl/plain", SASL_LISTENERS, plain),
    with("sasl/scram", SASL_LISTENERS, scram).with_clients(),
    with("sasl/oauthbearer", SASL_LISTENERS, oauthbearer),
    with("sasl/re-authentication", SASL_LISTENERS, re_authentication),
];

const PLAIN: Sent<'_> = Handshake(1, "PLAIN");
const ALICE: Sent<'_> = Message(2, "\0alice\0pencil");

/// A frame, with the version of its API.
#[derive(Clone, Copy)]
enum Sent<'a> {
    Versions(i16),
    /// Version 5 of `ApiVersions`, with a cluster id and a node id.
    Expecting(Option<&'a str>, i32),
    Handshake(i16, &'a str),
    Message(i16, &'a str),
    Bare(&'a str),
    Metadata,
}

fn send(connection: &mut Connection, sent: Sent<'_>) -> Outcome<Value> {
    Ok(match sent {
        Versions(version) => {
            connection.send_body(18, version, if version < 3 { 1 } else { 2 }, &[])?;
            let mut answer = connection.receive::<ApiVersionsRequest>(0)?.to_json();
            answer.get_mut("error_code").map(Value::take).unwrap_or(answer)
        }
        Expecting(cluster_id, node_id) => {
            let mut answer = call_expecting(connection, cluster_id, node_id)?.to_json();
            answer.get_mut("error_code").map(Value::take).unwrap_or(answer)
        }
        Handshake(version, mechanism) => {
            connection.call(version, &SaslHandshakeRequest::default().with_mechanism(text(mechanism)))?.to_json()
        }
        Message(version, message) => {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message.to_owned()));
            connection.call(version, &request)?.to_json()
        }
        Bare(message) => {
            connection.send_frame(message.as_bytes())?;
            connection.receive_frame()?.to_json()
        }
        Metadata => {
            let response = connection.call(9, &metadata(&[]))?.response();
            json!(if response.is_some_and(|response| !response.brokers.is_empty()) { "served" } else { "not served" })
        }
    })
}

/// Records the answers to these frames on a new connection, and whether it is served afterwards.
fn talk(context: &mut Context<'_>, step: &str, listener: &str, frames: &[Sent<'_>]) -> Outcome {
    let mut connection = open_listener(context, listener)?;
    let answers = frames.iter().chain(&[Metadata]).map(|sent| send(&mut connection, *sent));
    context.record(step, answers.collect::<Outcome<Value>>()?);
    Ok(())
}

fn order(context: &mut Context<'_>) -> Outcome {
    for (step, frames) in [
        ("no-handshake", &[][..]),
        ("only-versions", &[Versions(0)]),
        ("only-handshake", &[PLAIN]),
        ("usual", &[Versions(0), PLAIN, ALICE]),
        ("versions-twice", &[Versions(0), Versions(0)]),
        ("versions-after-handshake", &[PLAIN, Versions(0), ALICE]),
        ("versions-5-after-handshake", &[PLAIN, Expecting(None, -1), ALICE]),
        ("versions-after-an-unknown-one", &[Versions(99), Expecting(None, -1), PLAIN, ALICE]),
        ("versions-after-an-invalid-one", &[Expecting(None, 1), Versions(0), PLAIN, ALICE]),
        ("other-cluster", &[Expecting(Some("other"), 1), PLAIN, ALICE, Expecting(Some("other"), 1)]),
        ("handshake-twice", &[PLAIN, PLAIN, ALICE]),
        ("message-first", &[ALICE]),
        ("bare-message-first", &[Bare("\0alice\0pencil")]),
        ("again-without-a-lifetime", &[PLAIN, ALICE, PLAIN, ALICE]),
        ("other-mechanism", &[Handshake(1, "GSSAPI"), PLAIN]),
        ("other-mechanism-v0", &[Handshake(0, "plain")]),
        ("bare", &[Handshake(0, "PLAIN"), Bare("\0alice\0pencil")]),
        ("bare-wrong-password", &[Handshake(0, "PLAIN"), Bare("\0alice\0pen")]),
    ] {
        talk(context, step, "ALL", frames)?;
    }
    let mut connection = open_listener(context, "ALL")?;
    connection.send_bytes(&(512 * 1024 + 1_i32).to_be_bytes())?;
    context.record("CVE-2022-34917:large-frame", connection.receive_frame()?.to_json());
    Ok(())
}

fn plain(context: &mut Context<'_>) -> Outcome {
    for version in 0..=2 {
        talk(context, &format!("v{version}"), "HOURLY", &[PLAIN, Message(version, "\0alice\0pencil")])?;
        talk(
            context,
            &format!("v{version}:wrong-password"),
            "HOURLY",
            &[PLAIN, Message(version, "\0alice\0pen"), ALICE],
        )?;
    }
    for (step, message) in [
        ("unknown-user", "\0dave\0pencil"),
        ("no-user", "\0\0pencil"),
        ("no-password", "\0alice\0"),
        ("empty", ""),
        ("six-parts", "\0alice\0pencil\0\0\0"),
        ("for-itself", "alice\0alice\0pencil"),
        ("CVE-2017-12610:for-another-user", "bob\0alice\0pencil"),
    ] {
        talk(context, step, "HOURLY", &[PLAIN, Message(2, message)])?;
    }
    Ok(())
}

fn scram(context: &mut Context<'_>) -> Outcome {
    create_users_and_topic(context, "sasl-scram")?;
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        for (name, password) in [("alice", "pencil"), ("alice", "pen"), ("dave", "pencil")] {
            let outcome = log_in(context, mechanism, &format!("username={name} password={password}"))?;
            context
                .record(format!("{mechanism}:{name}:{password}"), json!(outcome.err().map(|error| error.to_string())));
        }
    }
    for (step, first) in [
        ("CVE-2024-56128:other-nonce", "n,,n=alice,r=nonce"),
        ("CVE-2017-12610:for-another-user", "n,a=bob,n=alice,r=nonce"),
        ("unknown-extension", "n,a=alice,n=alice,r=nonce,trace=1"),
        ("channel-binding", "p=tls-unique,,n=alice,r=nonce"),
        ("wrong-escape", "n,,n=ali=ce,r=nonce"),
        ("no-nonce", "n,,n=alice"),
        ("user-as-token", "n,,n=alice,r=nonce,tokenauth=true"),
    ] {
        talk(
            context,
            step,
            "ALL",
            &[Handshake(1, "SCRAM-SHA-256"), Message(2, first), Message(2, "c=biws,r=other,p=AAAA")],
        )?;
    }
    Ok(())
}

fn oauthbearer(context: &mut Context<'_>) -> Outcome {
    let tokens: Vec<_> =
        include_str!("../../../oauth/tokens.txt").lines().filter_map(|line| line.split_once(' ')).collect();
    let valid = tokens[0].1;
    let messages = tokens.iter().map(|(step, token)| (*step, format!("n,,\x01auth=Bearer {token}\x01\x01")));
    for (step, message) in messages.chain([
        ("for-itself", format!("n,a=alice,\x01auth=bearer {valid}\x01trace=1\x01\x01")),
        ("for-another-user", format!("n,a=bob,\x01auth=Bearer {valid}\x01\x01")),
        ("other-scheme", format!("n,,\x01auth=Basic {valid}\x01\x01")),
        ("CVE-2025-61673:no-token", "n,,\x01trace=1\x01\x01".to_owned()),
        ("no-jwt", "n,,\x01auth=Bearer word\x01\x01".to_owned()),
    ]) {
        talk(context, step, "HOURLY", &[Handshake(1, "OAUTHBEARER"), Message(2, &message), Message(2, "\x01")])?;
    }
    for claim in ["sub", "name"] {
        let outcome = log_in(context, "OAUTHBEARER", &format!("unsecuredLoginStringClaim_{claim}=alice"))?;
        context.record(format!("development:{claim}"), json!(outcome.err().map(|error| error.to_string())));
    }
    Ok(())
}

fn re_authentication(context: &mut Context<'_>) -> Outcome {
    for (step, handshake, message) in [
        ("same-user", PLAIN, ALICE),
        ("other-user", PLAIN, Message(2, "\0bob\0pencil")),
        ("wrong-password", PLAIN, Message(2, "\0alice\0pen")),
        ("other-mechanism", Handshake(1, "OAUTHBEARER"), ALICE),
    ] {
        talk(context, step, "HOURLY", &[PLAIN, ALICE, Metadata, handshake, message])?;
    }
    let mut connections = [open_listener(context, "BRIEF")?, open_listener(context, "BRIEF")?];
    for connection in &mut connections {
        send(connection, PLAIN)?;
        send(connection, ALICE)?;
    }
    let [older, newer] = &mut connections;
    context.until("the session ends", |_| Ok((send(newer, Metadata)? != "served").then_some(())))?;
    context.record("after-the-end", json!([send(older, PLAIN)?, send(older, ALICE)?]));
    Ok(())
}
