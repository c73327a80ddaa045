//! Whole exchanges between our client and our server. `compat run --only sasl/` compares the frames with Kafka's.

mod configuration;
mod msk;
mod provider;
mod scram;
mod strimzi;
mod tokens;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use milena_metadata::MetadataImage;
use milena_metadata::delegation_token::DelegationToken;
use milena_metadata::record::{Record, UserScramCredentialRecord};
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use milena_protocol::principal::Principal;

use crate::mechanism::Mechanism;
use crate::scram::token_credentials::TokenCredentials;
use crate::settings::{SERVER_HANDLER, UNSECURED_VALIDATOR};
use crate::*;

const NOW_MS: i64 = 1_800_000_000_000;
const SCRAM: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);
const ALICE: &str = "username=alice password=pencil unsecuredLoginStringClaim_sub=alice";

/// The salt of the example in RFC 7677.
const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

/// Three users with the password `pencil`, and two tokens of `bob`.
static KNOWN: LazyLock<MetadataImage> = LazyLock::new(|| {
    let salt = BASE64_STANDARD.decode(SALT).unwrap();
    let mut records = [token("fresh", NOW_MS + 5000), token("old", NOW_MS - 1)].map(Record::DelegationToken).to_vec();
    for mechanism in ScramMechanism::ALL {
        for name in ["alice", "a=b,c", "user"].map(Arc::from) {
            let credential =
                ScramCredential::new(mechanism, &salt, &mechanism.salted_password(b"pencil", &salt, 4096), 4096);
            records.push(Record::UserScramCredential(UserScramCredentialRecord { name, mechanism, credential }));
        }
    }
    MetadataImage::from_records(&records, 0, 0)
});

fn token(id: &str, expiry_timestamp: i64) -> DelegationToken {
    DelegationToken {
        token_id: id.into(),
        owner: Principal::user("bob"),
        requester: Principal::user("alice"),
        renewers: Vec::new(),
        issue_timestamp: 0,
        max_timestamp: i64::MAX,
        expiry_timestamp,
    }
}

fn keys(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

fn module(mechanism: Mechanism, options: &str) -> String {
    format!("{} required {options};", mechanism.login_module())
}

/// GSSAPI needs a KDC, so `broker/tests/tls/kerberos.rs` tests it.
fn mechanisms() -> impl Iterator<Item = Mechanism> {
    Mechanism::ALL.into_iter().filter(|mechanism| *mechanism != Mechanism::Gssapi)
}

/// A listener with all these mechanisms.
fn configure(more: &[(&str, &str)]) -> Result<Server, ConfigError> {
    let file = format!("KafkaServer {{ {} }};", module(Mechanism::Plain, "user_alice=pencil user_bob=pen"));
    let all = mechanisms().map(Mechanism::name).collect::<Vec<_>>().join(",");
    let mut set = keys(&[("sasl.enabled.mechanisms", &all), (SERVER_HANDLER, UNSECURED_VALIDATOR)]);
    set.extend(keys(more));
    Server::configure("SECURE", &set, Some(&JaasFile::parse(&file)?), &JvmOptions::default())
}

fn server(more: &[(&str, &str)]) -> ServerExchange {
    ServerExchange::new(Arc::new(configure(more).unwrap()))
}

fn login(mechanism: Mechanism, options: &str) -> Login {
    let set = keys(&[("sasl.mechanism", mechanism.name()), ("sasl.jaas.config", &module(mechanism, options))]);
    Login::of_client(&set, None, &JvmOptions::default()).unwrap()
}

/// Runs an exchange in which every frame passes `wire`. An error is the client's.
fn over(mut server: ServerExchange, login: &Login, mut wire: impl FnMut(Bytes) -> Bytes) -> Result<Session, String> {
    let (mut client, mut frame) = ClientExchange::start(login, "", Opening::Handshake, NOW_MS);
    loop {
        let sent = wire(frame);
        let step = match server.receive(sent.clone(), &KNOWN, NOW_MS) {
            ServerStep::AwaitKeys => server.receive(sent, &KNOWN, NOW_MS),
            step => step,
        };
        let (response, session) = match step {
            ServerStep::AwaitKeys => panic!("it waits twice"),
            ServerStep::Send(response) | ServerStep::Failed { response: Some(response), .. } => (response, None),
            ServerStep::Done { response, session } => (response.unwrap(), Some(session)),
            ServerStep::ApiVersions | ServerStep::Failed { .. } => return Err("closed".to_owned()),
        };
        match client.receive(wire(response)).map_err(|error| error.to_string())? {
            ClientStep::Send(next) => frame = next,
            ClientStep::Done { lifetime } => {
                return session.filter(|session| session.lifetime == lifetime).ok_or("the sides disagree".to_owned());
            }
        }
    }
}

fn exchange(server: ServerExchange, mechanism: Mechanism, options: &str) -> Result<Session, String> {
    over(server, &login(mechanism, options), |frame| frame)
}

#[test]
fn every_mechanism_finds_the_user() {
    for mechanism in mechanisms() {
        assert_eq!(exchange(server(&[]), mechanism, ALICE).unwrap().principal.as_str(), "User:alice");
    }
    assert_eq!(exchange(server(&[]), SCRAM, "username='a=b,c' password=pencil").unwrap().principal.name(), "a=b,c");
}

/// An ApiVersions request of version 5 that names no cluster.
fn api_versions_5(node_id: i32) -> Bytes {
    let start = [0_u8, 18, 0, 5, 0, 0, 0, 7, 0, 0, 0, 2, b'a', 2, b'1', 0];
    [&start[..], &node_id.to_be_bytes()[..], &[0_u8][..]].concat().into()
}

#[test]
fn api_versions_may_be_repeated_only_after_an_error() {
    let mut exchange = server(&[]);
    for node_id in [1, -1] {
        assert!(matches!(exchange.receive(api_versions_5(node_id), &KNOWN, NOW_MS), ServerStep::ApiVersions));
    }
    assert!(matches!(exchange.receive(api_versions_5(-1), &KNOWN, NOW_MS), ServerStep::Failed { .. }));
}

#[test]
fn the_newest_api_versions_is_refused_after_the_handshake() {
    let mut exchange = server(&[]);
    let (_, handshake) = ClientExchange::start(&login(Mechanism::Plain, ALICE), "", Opening::Handshake, NOW_MS);
    assert!(matches!(exchange.receive(handshake, &KNOWN, NOW_MS), ServerStep::Send(_)));
    let ServerStep::Failed { response: Some(response), .. } = exchange.receive(api_versions_5(-1), &KNOWN, NOW_MS)
    else {
        panic!("no answer")
    };
    assert_eq!(&response[..], [0, 0, 0, 7, 0, 34, 1, 0, 0, 0, 0, 0]);
}

#[test]
fn a_wrong_password_and_an_unknown_user_get_the_same_error() {
    for mechanism in [Mechanism::Plain, SCRAM] {
        let error = |options| exchange(server(&[]), mechanism, options).unwrap_err();
        assert_eq!(error("username=alice password=pen"), error("username=carol password=pencil"));
        assert!(error("username=carol password=''").starts_with("Authentication failed"));
    }
}

#[test]
fn a_delegation_token_acts_for_its_owner_until_it_expires() {
    let with = |key, id, is_token: bool| {
        let password = BASE64_STANDARD.encode(token(id, 0).hmac("key"));
        let options = format!("username={id} password='{password}' tokenauth={is_token}");
        exchange(server(&[("delegation.token.secret.key", key)]), SCRAM, &options)
    };
    let Session { principal, by_token, lifetime, .. } = with("key", "fresh", true).unwrap();
    assert_eq!((principal.name(), by_token, lifetime), ("bob", true, Some(Duration::from_secs(5))));
    for (key, id) in [("key", "old"), ("key", "unknown"), ("other", "fresh"), ("", "fresh")] {
        assert!(with(key, id, true).is_err(), "{key} {id}");
    }
    assert!(with("key", "fresh", false).is_err());
}

#[test]
fn a_session_is_revoked_only_with_its_scram_user_or_token() {
    let session = |mechanism, options: &str| {
        exchange(server(&[("delegation.token.secret.key", "key")]), mechanism, options).unwrap()
    };
    let password = BASE64_STANDARD.encode(token("fresh", 0).hmac("key"));
    let by_token = session(SCRAM, &format!("username=fresh password='{password}' tokenauth=true"));
    let sessions = [session(SCRAM, ALICE), by_token, session(Mechanism::Plain, ALICE)];
    let revoked = |image: &MetadataImage| sessions.each_ref().map(|session| session.is_revoked(image));
    assert_eq!(revoked(&KNOWN), [false; 3]);
    assert_eq!(revoked(&MetadataImage::default()), [true, true, false]);

    let mechanism = ScramMechanism::Sha512;
    let credential = ScramCredential::new(mechanism, b"salt", &[0; 64], 4096);
    let changed =
        Record::UserScramCredential(UserScramCredentialRecord { name: "alice".into(), mechanism, credential });
    assert_eq!(revoked(&MetadataImage::from_records(&[changed], 0, 0)), [false, true, false]);
}

#[test]
fn the_credential_of_a_token_is_kept_while_the_token_exists() {
    let tokens = TokenCredentials::new(ScramMechanism::Sha256, "key");
    let salts = ["fresh", "removed", "old", "fresh", "removed"].map(|id| tokens.of(&token(id, 0), &KNOWN).salt);
    assert!(salts[0] == salts[3] && salts[1] != salts[4]);
}

#[test]
fn a_session_ends_with_the_limit_or_the_credential() {
    let limits = [("connections.max.reauth.ms", "7200000"), ("plain.connections.max.reauth.ms", "0")];
    let hours = |mechanism| Some(exchange(server(&limits), mechanism, ALICE).unwrap().lifetime?.as_secs() / 3600);
    assert_eq!([Mechanism::Plain, SCRAM, Mechanism::OAuthBearer].map(hours), [None, Some(2), Some(1)]);
}

#[test]
fn a_re_authentication_keeps_principal_and_mechanism() {
    let session = exchange(server(&[]), Mechanism::Plain, ALICE).unwrap();
    let again = || ServerExchange::renewing(Arc::new(configure(&[]).unwrap()), session.clone());
    assert_eq!(exchange(again(), Mechanism::Plain, ALICE).unwrap(), session);
    assert!(exchange(again(), Mechanism::Plain, "username=bob password=pen").unwrap_err().starts_with("Cannot change"));
    assert!(exchange(again(), SCRAM, ALICE).is_err());
}

#[test]
fn a_damaged_frame_causes_no_panic_and_admits_no_wrong_password() {
    let rejected = "username=alice password=wrong unsecuredLoginStringClaim_name=alice";
    for (mechanism, frames) in [(Mechanism::Plain, 4), (SCRAM, 6), (Mechanism::OAuthBearer, 4)] {
        let (server, login) = (Arc::new(configure(&[]).unwrap()), login(mechanism, rejected));
        for (corrupted, at) in (0..frames).flat_map(|frame| (0..40).map(move |at| (frame, at))) {
            let mut numbers = 0..;
            let wire = |frame: Bytes| match numbers.next() {
                Some(number) if number != corrupted || at >= frame.len() => frame,
                _ if at % 3 == 0 => frame.slice(..at),
                _ => [&frame[..at], &[0x7f], &frame[at + 1..]].concat().into(),
            };
            assert!(over(ServerExchange::new(Arc::clone(&server)), &login, wire).is_err());
        }
    }
}
