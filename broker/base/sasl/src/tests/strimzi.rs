//! The options of Strimzi's handlers. `compat oauth` compares the verdicts on tokens with those of the handler itself.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

use super::tokens::verdict;
use super::{NOW_MS, configure, keys, module};
use crate::mechanism::Mechanism::OAuthBearer;
use crate::oauth::GROUPS_CLAIM;
use crate::settings::{LOGIN_HANDLER, SERVER_HANDLER, STRIMZIS_LOGIN, STRIMZIS_VALIDATOR};
use crate::{ConfigError, JvmOptions, Login, Server};

const NOW: i64 = NOW_MS / 1000;
const USUAL: &str = "oauth.jwks.endpoint.uri='https://provider.test/keys' oauth.valid.issuer.uri=provider";

fn listener(options: &str, more: &[(&str, &str)]) -> Result<Server, ConfigError> {
    let jaas = module(OAuthBearer, &format!("{USUAL} {options}"));
    configure(&[&[(SERVER_HANDLER, STRIMZIS_VALIDATOR), ("oauthbearer.sasl.jaas.config", &jaas)], more].concat())
}

/// Publishes a new key at this time, and returns a valid token of it with these changes of its claims.
fn token(server: &Server, fetched_ms: i64, changes: &Value) -> String {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::from_pkcs8(&P256, EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap().as_ref(), &random)
        .unwrap();
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let public =
        json!({"kty": "EC", "crv": "P-256", "kid": "1", "use": "sig", "x": BASE64.encode(x), "y": BASE64.encode(y)});
    assert_eq!(server.jwks().unwrap().replace(json!({"keys": [public]}).to_string().as_bytes(), fetched_ms), Ok(1));

    let mut claims = json!({"sub": "alice", "iss": "provider", "typ": "Bearer", "exp": NOW + 60});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let signed = [json!({"alg": "ES256", "kid": "1"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{signed}.{}", BASE64.encode(key.sign(&random, signed.as_bytes()).unwrap()))
}

#[test]
fn options_and_claims_decide_the_user() {
    let names = "oauth.username.claim=name oauth.fallback.username.claim=\"['app'].['id']\" oauth.fallback.username.prefix=app-";
    let audience = "oauth.check.audience=yes oauth.client.id=kafka";
    for (options, changes, expected) in [
        ("", json!({}), "alice"),
        ("", json!({"sub": " admin"}), " admin"),
        ("", json!({"exp": NOW - 1}), "the token has expired"),
        ("", json!({"typ": "ID", "token_type": "Bearer"}), "the token's claim typ"),
        ("oauth.validation.skip.type.check=true", json!({"typ": "ID"}), "alice"),
        ("oauth.check.issuer=false", json!({"iss": "other"}), "the token is from another issuer"),
        (audience, json!({"aud": "other kafka"}), "alice"),
        (audience, json!({"aud": ["other kafka"]}), "the token is for another audience"),
        (names, json!({"name": "ann", "app": {"id": "shop"}}), "ann"),
        (names, json!({"name": "", "app": {"id": " shop"}}), "app-shop"),
        (names, json!({"name": 7, "app": {"id": "shop"}}), "the token contains no user name"),
        (names, json!({}), "the token contains no user name"),
    ] {
        let server = listener(options, &[]).unwrap();
        let verdict = verdict(&server, &token(&server, NOW_MS, &changes));
        assert!(verdict.starts_with(expected), "{options} {changes}: {verdict}");
    }
}

#[test]
fn keys_that_were_not_refreshed_expire() {
    let server = listener("", &[]).unwrap();
    let accepts = |age_ms: i64| verdict(&server, &token(&server, NOW_MS - age_ms, &json!({}))) == "alice";
    assert_eq!([359_999, 360_000].map(accepts), [true, false]);
}

#[test]
fn the_option_for_groups_alone_gives_no_groups() {
    let groups = |more: &[(&str, &str)]| {
        let server = listener("oauth.groups.claim='$.roles'", more).unwrap();
        server.user_of_token(&token(&server, NOW_MS, &json!({"roles": "a, b"})), NOW_MS).unwrap().1
    };
    assert_eq!(groups(&[]), milena_protocol::principal::Groups::Unknown);
    assert_eq!(groups(&[(GROUPS_CLAIM, "roles")]), ["a", "b"].into_iter().collect());
}

#[test]
fn an_option_that_cannot_be_honoured_is_refused_by_name() {
    for options in [
        "oauth.introspection.endpoint.uri=x",
        "oauth.custom.claim.check=\"@.aud == 'kafka'\"",
        "oauth.access.token.is.jwt=false",
        "oauth.tokens.not.jwt=true",
        "oauth.ssl.endpoint.identification.algorithm=''",
        "oauth.check.audeince=true",
        "oauth.check.audience=maybe",
        "oauth.username.claim=\"['a','b']\"",
        "oauth.username.prefix=a-",
        "oauth.fallback.username.claim=a",
        "oauth.jwks.refresh.seconds=301",
        "oauth.groups.claim='$..roles'",
        "oauth.groups.claim='$.other'",
        "oauth.groups.claim.delimiter=' ' oauth.groups.claim='$.roles'",
    ] {
        let error = listener(options, &[(GROUPS_CLAIM, "roles")]).unwrap_err();
        assert!(error.0.contains(options.split('=').next().unwrap()), "{options}: {error}");
    }
    let both = listener("oauth.introspection.endpoint.uri=x oauth.custom.claim.check=x", &[]).unwrap_err().0;
    assert!(both.contains("oauth.introspection.endpoint.uri") && both.contains("oauth.custom.claim.check"), "{both}");
    assert!(listener("oauth.check.audience=true", &[]).unwrap_err().0.contains("oauth.client.id"));
    assert!(listener("", &[("plain.sasl.server.callback.handler.class", STRIMZIS_VALIDATOR)]).is_err());
}

#[test]
fn a_login_takes_options_from_the_jvm_and_the_environment_first() {
    let login = |options: &str, variables: &[(&str, &str)]| {
        let jaas = module(
            OAuthBearer,
            &format!("oauth.token.endpoint.uri='https://provider.test' oauth.client.id=a {options}"),
        );
        let set =
            keys(&[("sasl.mechanism", "OAUTHBEARER"), (LOGIN_HANDLER, STRIMZIS_LOGIN), ("sasl.jaas.config", &jaas)]);
        Login::of_client(&set, None, &JvmOptions::of_node(&Vec::from_iter(keys(variables))).unwrap())
    };
    let variables = [("OAUTH_CLIENT_SECRET", "b+c"), ("OAUTH_SCOPE", "second"), ("KAFKA_OPTS", "-Doauth.scope=x&y")];
    let chosen = login("oauth.client.secret=third oauth.audience=kafka", &variables).unwrap();
    let expected = ("Basic YTpiJTJCYw==", "grant_type=client_credentials&scope=x%26y&audience=kafka");
    assert_eq!(chosen.provider().unwrap().request(), Some(expected));

    let error = login("oauth.client.secret=b", &[("OAUTH_REFRESH_TOKEN", "hidden")]).unwrap_err();
    assert!(error.0.contains("oauth.refresh.token is not supported") && !error.0.contains("hidden"), "{error}");
}
