//! Apache Kafka with Strimzi's handler and Milena read the same file, and get the same tokens.

use std::{fmt::Write as _, thread, time::Duration};

use kafka_protocol::messages::{CreateDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::{
    STRIMZIS_PRINCIPALS, class_path, strimzis_listener,
    tokens::{Provider, Relation},
};
use crate::{
    Outcome,
    cluster::{Node, Program, Tools, free_port},
    print_line,
    raw::{Connection, text},
    testbed::nodes::until,
    zookeeper::setup::require,
};

const SETTINGS: &str = "node.id=1\n\
    process.roles=broker,controller\n\
    controller.listener.names=CONTROLLER\n\
    sasl.enabled.mechanisms=OAUTHBEARER\n\
    connection.failed.authentication.delay.ms=0\n\
    delegation.token.secret.key=secret\n";
const ISSUER: &str = r#"oauth.valid.issuer.uri="provider""#;
/// The listeners with their options, and the user of the valid token.
const LISTENERS: [(&str, &[&str], &str); 5] = [
    ("USUAL", &[ISSUER], "alice"),
    (
        "AUDIENCE",
        &[ISSUER, r#"oauth.check.audience="true" oauth.client.id="kafka" oauth.groups.claim="$.roles""#],
        "alice",
    ),
    (
        "LAX",
        &[r#"oauth.check.issuer="false" oauth.check.access.token.type="false" oauth.jwks.ignore.key.use="true""#],
        "alice",
    ),
    (
        "NAMES",
        &[
            ISSUER,
            r#"oauth.username.claim="name" oauth.username.prefix="user-""#,
            r#"oauth.fallback.username.claim="['app'].['id']" oauth.fallback.username.prefix="app-""#,
        ],
        "user-ann",
    ),
    ("PATH", &[ISSUER, r#"oauth.username.claim="['name']""#], "ann"),
];

pub(super) fn run(tools: &Tools) -> Outcome {
    let provider = Provider::create()?;
    let keys = provider.publish()?;
    let (_kafka, theirs) = start(&Program::Kafka(class_path(tools)?), &keys)?;
    let (_milena, ours) = start(&Program::milena(tools), &keys)?;

    let (tokens, mut differences, mut refused, mut stricter) = (provider.tokens()?, String::new(), 0, 0);
    for (((name, _, user), theirs), ours) in LISTENERS.iter().zip(&theirs).zip(&ours) {
        for address in [theirs, ours] {
            until(&format!("the valid token is accepted on {name}"), || {
                let actual = user_of(address, &tokens[0].text)?;
                require(actual.as_deref() == Some(user), &format!("{user} on {address}, not {actual:?}"))
            })?;
        }
        for token in &tokens {
            let (theirs, ours) = (user_of(theirs, &token.text)?, user_of(ours, &token.text)?);
            refused += usize::from(theirs.is_none());
            if ours.is_none() && theirs.is_some() && token.relation == Relation::Stricter {
                stricter += 1;
            } else if ours != theirs {
                write!(differences, "\n    {name}, {}: Strimzi {theirs:?}, Milena {ours:?}", token.name)?;
            }
        }
    }
    print_line(&format!(
        "{} tokens on {} listeners: Strimzi refuses {refused} logins, and Milena {stricter} more",
        tokens.len(),
        LISTENERS.len()
    ));
    require(differences.is_empty(), &format!("equal verdicts, not:{differences}"))
}

/// A running node, and the addresses of [`LISTENERS`].
fn start(program: &Program, keys: &str) -> Outcome<(Node, Vec<String>)> {
    let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
    let mut node = Node::create_at(address()?, address()?, SETTINGS)?;
    let mut listeners = format!("PLAINTEXT://{},CONTROLLER://{}", node.bootstrap(), node.controller());
    let (mut protocols, mut addresses) = ("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(), Vec::new());
    for (name, options, _) in LISTENERS {
        let address = address()?;
        write!(listeners, ",{name}://{address}")?;
        write!(protocols, ",{name}:SASL_PLAINTEXT")?;
        node.add_settings(&strimzis_listener(
            name,
            &format!("oauth.jwks.endpoint.uri=\"{keys}\" {}", options.join(" ")),
        ))?;
        addresses.push(address);
    }
    node.add_settings(&format!(
        "listeners={listeners}\nadvertised.listeners={listeners}\nlistener.security.protocol.map={protocols}\n\
         controller.quorum.voters=1@{}\n{STRIMZIS_PRINCIPALS}",
        node.controller()
    ))?;
    program.format(&node, &[])?;
    node.start(&mut program.broker_of(&node))?;
    Ok((node, addresses))
}

/// Logs in, and returns the owner of a new delegation token. `None` if the login is refused.
fn user_of(address: &str, token: &str) -> Outcome<Option<String>> {
    let mut connection = Connection::open(address)?;
    connection.call(1, &SaslHandshakeRequest::default().with_mechanism(text("OAUTHBEARER")))?;
    let login =
        SaslAuthenticateRequest::default().with_auth_bytes(format!("n,,\x01auth=Bearer {token}\x01\x01").into());
    if !connection.call(2, &login)?.response().is_some_and(|it| it.error_code == 0 && it.auth_bytes.is_empty()) {
        return Ok(None);
    }
    // A session that has expired at its start ends with its first request.
    thread::sleep(Duration::from_millis(2));
    let request = CreateDelegationTokenRequest::default().with_max_lifetime_ms(-1);
    let Some(response) = connection.call(2, &request)?.response() else { return Ok(None) };
    require(response.error_code == 0, &format!("a delegation token from {address}, not {response:?}"))?;
    Ok(Some(response.principal_name.to_string()))
}
