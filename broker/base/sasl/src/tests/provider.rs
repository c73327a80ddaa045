//! Tokens that a client gets from an identity provider.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};

use super::{keys, module};
use crate::mechanism::Mechanism::OAuthBearer;
use crate::oauth::{Failure, Need, Provider};
use crate::{ConfigError, Login};

const ACCOUNT: &str = "clientId=app clientSecret='pen&cil'";

fn provider(options: &str, more: &[(&str, &str)]) -> Result<Arc<Provider>, ConfigError> {
    let mut set = keys(&[
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.jaas.config", &module(OAuthBearer, options)),
        ("sasl.oauthbearer.token.endpoint.url", "https://login.example.com/token"),
        (
            "sasl.login.callback.handler.class",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
        ),
    ]);
    set.extend(keys(more));
    Ok(Arc::clone(Login::of_client(&set, None, &crate::JvmOptions::default())?.provider().unwrap()))
}

fn token(expiry_s: i64) -> String {
    format!("e30.{}.", BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"exp":{expiry_s}}}"#)))
}

#[test]
fn the_request_has_the_credentials_and_the_scope() {
    let check = |more: &[(&str, &str)], credentials: &str, scope: &str| {
        let provider = provider(&format!("{ACCOUNT} scope='a b'"), more).unwrap();
        let header = format!("Basic {}", BASE64_STANDARD.encode(credentials));
        assert_eq!(provider.request(), Some((&*header, &*format!("grant_type=client_credentials&scope={scope}"))));
        assert!(!format!("{provider:?}").contains(&header));
    };
    check(&[], "app:pen&cil", "a b");
    check(&[("sasl.oauthbearer.header.urlencode", "true")], "app:pen%26cil", "a+b");
    check(&[("sasl.oauthbearer.client.credentials.client.id", "other")], "other:pen&cil", "a b");
    assert!(provider("clientId=app", &[]).unwrap_err().0.contains("clientSecret"));
    assert!(provider(ACCOUNT, &[("sasl.oauthbearer.jwt.retriever.class", "my.Retriever")]).is_err());
}

#[test]
fn a_token_is_renewed_early_and_outlasts_a_provider_that_fails() {
    let provider = provider(ACCOUNT, &[]).unwrap();
    assert_eq!([provider.need(0), provider.need(0)], [Need::Now, Need::Wait]);
    provider.take(Ok(format!(r#"{{"access_token":"{}"}}"#, token(100)).into()), 0).unwrap();
    assert_eq!([79_999, 80_000, 80_001].map(|now| provider.need(now)), [Need::Nothing, Need::Soon, Need::Nothing]);
    let reason = provider.take(Ok("<html>".into()), 99_500).unwrap_err();
    assert!(provider.message().contains(&token(100)));
    let needs = [99_999, 100_000, 100_500].map(|now| provider.need(now));
    assert_eq!(needs, [Need::Nothing, Need::Failed(reason), Need::Now]);
}

#[test]
fn an_outage_is_retriable_only_after_the_first_token() {
    let provider = provider(ACCOUNT, &[]).unwrap();
    let is_retriable = |status| provider.take(Err(Failure::from_response(status, b"")), 0).unwrap_err().is_retriable;
    assert!(!is_retriable(503));
    provider.take(Ok(format!(r#"{{"access_token":"{}"}}"#, token(100)).into()), 0).unwrap();
    assert_eq!([503, 401].map(is_retriable), [true, false]);
}

#[test]
fn a_file_has_the_bare_token() {
    let provider = provider("extension_pool=a", &[("sasl.oauthbearer.token.endpoint.url", "file:/token")]).unwrap();
    provider.take(Ok(format!("{}\n", token(1)).into()), 0).unwrap();
    assert_eq!(provider.message(), format!("n,,\x01auth=Bearer {}\x01pool=a\x01\x01", token(1)));
}
