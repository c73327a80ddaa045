//! Sign-in with OpenID Connect: the authorization code flow with PKCE.
//!
//! A pending sign-in is stored only in a cookie, so unauthenticated clients cannot fill the console's memory. The
//! state, the nonce and the code verifier all derive from the secret in that cookie.

mod grant;
mod provider;

use std::{collections::BTreeMap, fmt, rc::Rc};

use milena_http::Request;
use milena_net::rest::{Rest, is_private};
use milena_sasl::{
    JvmOptions,
    oauth::{GROUPS_CLAIM, UserClaims, openid::challenge},
};

use crate::{
    service::{Properties, Service, check_keys, value},
    sessions::is_same,
};
pub(crate) use grant::Grant;
use provider::Provider;

const PREFIX: &str = "oidc.";
const KEYS: [&str; 6] = ["issuer", "client.id", "client.secret", "scope", "parameters", "token"];
const USER_CLAIM: &str = "sasl.oauthbearer.sub.claim.name";
/// The route to which the provider sends the browser back.
pub(crate) const CALLBACK: &str = "signed-in";

/// The identity provider of a console.
#[derive(Clone)]
pub struct Oidc {
    service: Service,
    issuer: String,
    client_id: String,
    client_secret: Option<String>,
    scope: String,
    /// Whether brokers read the groups in tokens.
    needs_groups: bool,
    /// More parameters of the authorization request, such as an audience.
    parameters: Vec<(String, String)>,
    /// Whether brokers get the ID token instead of the access token.
    sends_id_token: bool,
    /// The claims from which brokers read the user.
    user_claims: UserClaims,
}

/// Why a sign-in or a refresh has failed. The reason has no token and no secret.
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// Whether the provider has neither issued tokens nor rejected the request, so that a retry may succeed.
    pub(crate) is_outage: bool,
}

impl Failure {
    fn refused(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_outage: false }
    }
}

impl Oidc {
    /// Reads the keys `oidc.*`. `listener` has the SASL keys of the brokers. Returns `None` if no such key is set.
    ///
    /// # Errors
    /// Fails if a key is missing or unknown, or tokens would not be encrypted.
    pub fn read(
        properties: &BTreeMap<String, String>,
        listener: &BTreeMap<String, String>,
        jvm: &JvmOptions,
    ) -> Result<Option<Self>, String> {
        if !properties.keys().any(|key| key.starts_with(PREFIX)) {
            return Ok(None);
        }
        check_keys(properties, PREFIX, &KEYS)?;
        let get = |name: &str| value(properties, &format!("{PREFIX}{name}")).map(str::to_owned);
        let required = |name: &str| get(name).ok_or_else(|| format!("{PREFIX}{name} is missing"));
        let (issuer, scope) = (required("issuer")?, get("scope").unwrap_or_else(|| "openid profile email".to_owned()));
        if !issuer.starts_with("http") || !is_private(&issuer) {
            return Err(format!("{PREFIX}issuer needs https://, or http:// with a loopback address"));
        }
        if !scope.split(' ').any(|word| word == "openid") {
            return Err(format!("{PREFIX}scope must be a space-separated list that includes openid"));
        }
        let sends_id_token = match get("token").as_deref() {
            None | Some("access") => false,
            Some("id") => true,
            Some(_) => return Err(format!("{PREFIX}token must be access or id (the access token or the ID token)")),
        };

        Ok(Some(Self {
            service: Service::new(Rest::for_provider(&issuer, (properties, PREFIX), jvm)?),
            client_id: required("client.id")?,
            client_secret: get("client.secret"),
            parameters: form_urlencoded::parse(get("parameters").unwrap_or_default().as_bytes()).into_owned().collect(),
            user_claims: UserClaims::named(of_oauth(listener, USER_CLAIM).unwrap_or("sub")),
            needs_groups: of_oauth(listener, GROUPS_CLAIM).is_some(),
            issuer,
            scope,
            sends_id_token,
        }))
    }

    /// The same provider, for brokers that read the user from these claims.
    #[must_use]
    pub fn with_user_claims(self, user_claims: UserClaims) -> Self {
        Self { user_claims, ..self }
    }

    /// Returns the URL at which the browser signs in. `link` is the console's URL, and `secret` is the cookie's secret.
    pub(crate) async fn begin(&self, link: &str, secret: &str) -> Result<String, Failure> {
        let provider = Provider::discover(self).await?;
        let own = [
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", &format!("{link}{CALLBACK}")),
            ("scope", &self.scope(provider.offers_groups)),
            ("state", &state_of(secret)),
            ("nonce", &derived("nonce", secret)),
            ("code_challenge", &challenge(&derived("verifier", secret))),
            ("code_challenge_method", "S256"),
        ];
        let more = self.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let more = more.filter(|(name, _)| own.iter().all(|(taken, _)| taken != name));
        Ok(with_query(&provider.authorization, own.iter().copied().chain(more)))
    }

    /// The scopes to request. Some providers add the groups claim only for the scope `groups`, and others refuse it.
    fn scope(&self, offers_groups: bool) -> String {
        let lacks_groups = self.needs_groups && offers_groups && self.scope.split(' ').all(|word| word != "groups");
        if lacks_groups { format!("{} groups", self.scope) } else { self.scope.clone() }
    }

    /// Checks the authorization response that the browser brings from the provider, and exchanges its code for tokens.
    pub(crate) async fn finish(&self, link: &str, secret: &str, response: &Request) -> Result<Rc<Grant>, Failure> {
        let text = |name| response.parameter(name).unwrap_or_default();
        if secret.is_empty() || !is_same(&state_of(secret), &text("state")) {
            return Err(Failure::refused(
                "it was not started in this browser, or it took too long; start the sign-in again",
            ));
        }
        let provider = Provider::discover(self).await?;
        if response.parameter("iss").map_or(provider.names_itself, |issuer| issuer != self.issuer) {
            return Err(Failure::refused("the response comes from a different issuer than console.oidc.issuer"));
        }
        if let Some(error) = response.parameter("error") {
            return Err(provider::refusal(&error, &text("error_description")));
        }

        let form = [
            ("grant_type", "authorization_code"),
            ("code", &text("code")),
            ("redirect_uri", &format!("{link}{CALLBACK}")),
            ("code_verifier", &derived("verifier", secret)),
        ];
        let tokens = provider.tokens(&provider.call(&form).await?, Some(&derived("nonce", secret))).await?;
        Ok(Grant::begin(provider, tokens))
    }
}

impl fmt::Debug for Oidc {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Oidc").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// The value of a key for the mechanism OAUTHBEARER.
fn of_oauth<'a>(listener: &'a Properties, key: &str) -> Option<&'a str> {
    value(listener, &format!("oauthbearer.{key}")).or_else(|| value(listener, key))
}

/// The value that identifies this sign-in in the provider's response.
pub(crate) fn state_of(secret: &str) -> String {
    derived("state", secret)
}

/// No derived value reveals the secret or another value.
fn derived(purpose: &str, secret: &str) -> String {
    challenge(&format!("{purpose} {secret}"))
}

fn with_query<'a>(url: &str, parameters: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_requested_if_brokers_read_them_and_the_provider_offers_them() {
        for (claim, scope, offers_groups, expected) in [
            ("groups", "", true, "openid profile email groups"),
            ("groups", "openid offline_access", true, "openid offline_access groups"),
            ("groups", "groups openid", true, "groups openid"),
            ("groups", "openid", false, "openid"),
            ("", "openid", true, "openid"),
        ] {
            let keys = [
                ("oidc.issuer", "http://127.0.0.1:1"),
                ("oidc.client.id", "a"),
                ("oidc.scope", scope),
                (GROUPS_CLAIM, claim),
            ];
            let keys = keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let oidc = Oidc::read(&keys, &keys, &JvmOptions::default()).unwrap().unwrap();
            assert_eq!(oidc.scope(offers_groups), expected);
        }
    }

    #[test]
    fn a_setting_that_cannot_be_used_is_refused() {
        let read = |lines: &str| {
            let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
            let properties = pairs.map(|(key, value)| (format!("{PREFIX}{key}"), value.to_owned())).collect();
            Oidc::read(&properties, &BTreeMap::new(), &JvmOptions::default())
        };
        assert!(read("").unwrap().is_none());
        let sound = read("issuer=http://127.0.0.1:1 client.id=a client.secret=hush").unwrap().unwrap();
        assert!(!format!("{sound:?}").contains("hush"));
        for (lines, reason) in [
            ("client.id=a", "oidc.issuer is missing"),
            ("issuer=http://127.0.0.1:1", "oidc.client.id is missing"),
            ("issuer=http://login.test client.id=a", "needs https"),
            ("issuer=127.0.0.1:1 client.id=a", "needs https"),
            ("issuer=http://127.0.0.1:1 client.id=a scope=openid,email", "includes openid"),
            ("issuer=http://127.0.0.1:1 client.id=a token=both", "access or id"),
            ("issuer=http://127.0.0.1:1 client.id=a secret=hush", "oidc.secret is unknown"),
        ] {
            assert!(read(lines).is_err_and(|said| said.contains(reason)), "{lines}");
        }
    }
}
