//! Signed tokens of OAUTHBEARER.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use super::{NOW_MS, configure};
use crate::server::{Check, Server};
use crate::settings::SERVER_HANDLER;

const NOW: i64 = NOW_MS / 1000;
const SETTINGS: [(&str, &str); 4] = [
    (SERVER_HANDLER, ""),
    ("sasl.oauthbearer.jwks.endpoint.url", "file:keys.json"),
    ("sasl.oauthbearer.expected.issuer", "provider"),
    ("sasl.oauthbearer.expected.audience", "kafka, milena"),
];

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

fn publish(server: &Server, number: u8) {
    let public = BASE64.encode(key(number).public_key());
    let keys =
        json!({"keys": [{"kty": "oct"}, {"kty": "OKP", "crv": "Ed25519", "kid": number.to_string(), "x": public}]});
    assert_eq!(server.jwks().unwrap().replace(keys.to_string().as_bytes(), NOW_MS), Ok(1));
}

fn server() -> Server {
    let server = configure(&SETTINGS).unwrap();
    publish(&server, 1);
    server
}

/// A valid token with these changes of its claims; null removes one.
fn token(algorithm: &str, key_id: &str, signer: Option<u8>, changes: &Value) -> String {
    let mut claims = json!({"sub": "alice", "iss": "provider", "aud": "kafka", "iat": NOW - 100, "exp": NOW + 60});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    let signed =
        [json!({"alg": algorithm, "kid": key_id}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = signer.map(|number| BASE64.encode(key(number).sign(signed.as_bytes())));
    format!("{signed}.{}", signature.unwrap_or_default())
}

/// The user, or why there is none.
pub(super) fn verdict(server: &Server, token: &str) -> String {
    let Check::OAuthBearer(validator) = &server.enabled[3].check else { panic!("OAUTHBEARER is the last") };
    let checked = validator.check(crate::oauth::message(token).as_bytes(), NOW_MS).unwrap();
    checked.map_or_else(|rejection| rejection.reason.to_owned(), |identity| identity.user)
}

#[test]
fn every_claim_is_checked() {
    for (changes, expected) in [
        (json!({}), "alice"),
        (json!({"aud": ["other", "milena"], "exp": NOW - 29}), "alice"),
        (json!({"exp": NOW - 30}), "the token has expired"),
        (json!({"exp": null}), "the token has no expiry"),
        (json!({"nbf": NOW + 31}), "the token is not valid yet"),
        (json!({"iat": null}), "the token has no time of issue (claim iat)"),
        (json!({"iss": null}), "the token is from another issuer than sasl.oauthbearer.expected.issuer"),
        (json!({"aud": "other"}), "the token is for another audience than sasl.oauthbearer.expected.audience"),
        (json!({"sub": " "}), "the token contains no user name"),
        (
            json!({"iat": -1}),
            "the token has an impossible time of issue: the claim iat is negative or later than the expiry",
        ),
        (
            json!({"iat": NOW + 61}),
            "the token has an impossible time of issue: the claim iat is negative or later than the expiry",
        ),
        (json!({"jti": 5}), "the claim iss, sub, jti or aud in the token is not a string"),
        (json!({"aud": ["kafka", 5]}), "the claim iss, sub, jti or aud in the token is not a string"),
        (json!({"scope": "a a", "iat": NOW + 60}), "alice"),
        (json!({"scope": ""}), "alice"),
    ] {
        assert_eq!(verdict(&server(), &token("EdDSA", "1", Some(1), &changes)), expected, "{changes}");
    }
}

/// A provider that appends custom claims must not let them replace the user.
#[test]
fn a_token_with_a_claim_twice_is_refused() {
    let valid = format!(r#""sub":"alice","iss":"provider","aud":"kafka","iat":{NOW},"exp":{NOW}"#);
    for (more, expected) in [
        (r#""url":"a\":\u003a\\","in":[{"sub":1}]"#, "alice"),
        (r#""sub":"admin""#, "the token has a duplicate claim"),
        (r#""\u0073ub":"admin""#, "the token has a duplicate claim"),
    ] {
        let parts = [json!({"alg": "EdDSA", "kid": "1"}).to_string(), format!("{{{valid},{more}}}")];
        let signed = parts.map(|part| BASE64.encode(part)).join(".");
        let token = format!("{signed}.{}", BASE64.encode(key(1).sign(signed.as_bytes())));
        assert_eq!(verdict(&server(), &token), expected, "{more}");
    }
}

#[test]
fn cve_2026_33557_a_token_needs_the_signature_of_the_provider() {
    for (algorithm, signer) in [("none", None), ("EdDSA", None), ("EdDSA", Some(2)), ("HS256", Some(1))] {
        assert_eq!(verdict(&server(), &token(algorithm, "1", signer, &json!({}))), "the token has no valid signature");
    }
}

#[test]
fn cve_2026_110985_keys_issuer_and_audience_are_required() {
    for (key, _) in &SETTINGS[1..] {
        let error = configure(&[&SETTINGS[..], &[(key, "")]].concat()).unwrap_err();
        assert!(error.0.starts_with(&format!("OAUTHBEARER needs {key}")), "{error}");
    }
}

/// `BrokerJwtValidator` of Kafka 4.4.0 gives these verdicts.
#[test]
fn a_waiver_lifts_only_the_check_that_has_no_expected_value() {
    let waivers =
        [("sasl.oauthbearer.allow.unverified.issuer", "TRUE"), ("sasl.oauthbearer.allow.unverified.audience", "true")];
    for (unset, unverified, expected) in [
        (&[][..], &[][..], [false, false, false]),
        (&[(SETTINGS[2].0, "")][..], &["issuer"][..], [true, false, false]),
        (&[(SETTINGS[3].0, "")][..], &["audience"][..], [false, true, false]),
    ] {
        let server = configure(&[&SETTINGS[..], &waivers[..], unset].concat()).unwrap();
        publish(&server, 1);
        let accepts = |changes: Value| verdict(&server, &token("EdDSA", "1", Some(1), &changes)) == "alice";
        assert_eq!([json!({"iss": null}), json!({"aud": "other"}), json!({"iss": 5})].map(accepts), expected);
        assert_eq!(server.unverified_claims(), unverified);
    }
    assert!(configure(&[&SETTINGS[..], &[(SETTINGS[2].0, ""), (waivers[0].0, "yes"), waivers[1]]].concat()).is_err());
}

#[test]
fn new_keys_replace_the_old_ones_and_a_broken_document_does_not() {
    let server = server();
    let accepts =
        |number: u8| verdict(&server, &token("EdDSA", &number.to_string(), Some(number), &json!({}))) == "alice";
    let jwks = server.jwks().unwrap();
    assert!(jwks.replace(b"<html>", NOW_MS).is_err());
    let is_wanted = || !jwks.has_fetched(jwks.wanted_fetch());
    assert_eq!([accepts(1), is_wanted(), accepts(2), is_wanted()], [true, false, false, true]);

    // A fetch that was under way when the token came may have missed its key.
    assert!(!jwks.count_fetch(|| accepts(2)) && is_wanted());
    jwks.count_fetch(|| publish(&server, 2));
    assert_eq!([is_wanted(), accepts(1), accepts(2)], [false, false, true]);
}

/// jose4j, which Kafka uses, also skips a key by its `key_ops`, and also forgets its keys for an empty set.
#[test]
fn a_set_without_usable_keys_withdraws_the_old_ones() {
    let public = BASE64.encode(key(1).public_key());
    let with = |operation| json!({"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": public, "key_ops": [operation]});
    for (keys, usable) in [
        (json!([with("verify")]), 1),
        (json!([with("encrypt")]), 0),
        (json!([]), 0),
        (json!([{"kty": "EC", "crv": "P-521", "x": public, "y": public}, {"kty": "RSA", "n": public, "e": "AQAB"}]), 0),
    ] {
        let server = server();
        assert_eq!(
            server.jwks().unwrap().replace(json!({"keys": keys}).to_string().as_bytes(), NOW_MS),
            Ok(usable),
            "{keys}"
        );
        assert_eq!(verdict(&server, &token("EdDSA", "1", Some(1), &json!({}))) == "alice", usable == 1, "{keys}");
    }
}
