//! The endpoints of an identity provider, and the requests to them.

use std::time::Duration;

use milena_net::rest::is_private;
use milena_sasl::oauth::openid::{Expected, user_and_expiry};
use serde_json::Value;

use super::{Failure, Oidc, now_ms, with_query};

const REQUEST_TIME: Duration = Duration::from_secs(10);

/// What the discovery document of a provider says.
#[derive(Clone)]
pub(super) struct Provider {
    oidc: Oidc,
    pub(super) authorization: String,
    token: String,
    keys: String,
    revocation: Option<String>,
    end_session: Option<String>,
    /// Whether each answer that a browser brings back has its issuer (RFC 9207).
    pub(super) names_itself: bool,
    /// Whether it takes the client's secret only in the form.
    wants_posted_secret: bool,
}

/// One answer of the token endpoint.
pub(super) struct Tokens {
    /// The token for the brokers.
    pub(super) bearer: String,
    /// The user that brokers read from it.
    pub(super) user: String,
    pub(super) expiry_ms: i64,
    pub(super) id: Option<String>,
    pub(super) refresh: Option<String>,
}

impl Provider {
    pub(super) async fn discover(oidc: &Oidc) -> Result<Self, Failure> {
        let url = format!("{}/.well-known/openid-configuration", oidc.issuer.trim_end_matches('/'));
        let document = read(&url, oidc.service.send("GET", &url, None, REQUEST_TIME).await)?;
        if document["issuer"] != oidc.issuer {
            let named = printable(document["issuer"].as_str().unwrap_or_default());
            return Err(Failure::refused(format!(
                "the provider calls itself \"{named}\", but console.oidc.issuer is \"{}\"",
                oidc.issuer
            )));
        }

        let optional = |name: &str| document[name].as_str().filter(|url| is_private(url)).map(str::to_owned);
        let required = |name| optional(name).ok_or_else(|| Failure::refused(format!("{url} has no {name} with https")));
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        Ok(Self {
            oidc: oidc.clone(),
            authorization: required("authorization_endpoint")?,
            token: required("token_endpoint")?,
            keys: required("jwks_uri")?,
            revocation: optional("revocation_endpoint"),
            end_session: optional("end_session_endpoint"),
            names_itself: document["authorization_response_iss_parameter_supported"] == true,
            wants_posted_secret: methods.is_some_and(|all| all.iter().all(|it| it != "client_secret_basic")),
        })
    }

    /// Asks for tokens, and checks the ID token. Only a refresh has no `nonce`, and may come without an ID token.
    pub(super) async fn tokens(&self, form: &[(&str, &str)], nonce: Option<&str>) -> Result<Tokens, Failure> {
        // The keys come first: a refresh token may be good for one request, whose answer must then not be lost.
        let keys = read(&self.keys, self.oidc.service.send("GET", &self.keys, None, REQUEST_TIME).await)?;
        let answer = self.post(&self.token, form).await?;
        let text = |name: &str| answer[name].as_str().map(str::to_owned);

        let (Oidc { issuer, client_id, user_claim, sends_id_token, .. }, id) = (&self.oidc, text("id_token"));
        if id.is_some() || nonce.is_some() {
            let expected = Expected { issuer, client_id, nonce };
            let checked = expected.check(id.as_deref().unwrap_or_default(), keys.to_string().as_bytes(), now_ms());
            checked.map_err(|reason| Failure::refused(format!("the ID token is not accepted: {reason}")))?;
        }
        let bearer = if *sends_id_token { id.clone() } else { text("access_token") }.unwrap_or_default();
        let (user, expiry_ms) = user_and_expiry(&bearer, user_claim, now_ms()).map_err(|reason| {
            Failure::refused(format!(
                "brokers cannot use the token: {reason}. See console.oidc.token and console.oidc.parameters"
            ))
        })?;
        Ok(Tokens { bearer, user, expiry_ms, id, refresh: text("refresh_token") })
    }

    /// Tells the provider that nobody needs a refresh token any more (RFC 7009).
    pub(super) async fn revoke(self, token: String) {
        if let Some(url) = &self.revocation {
            _ = self.post(url, &[("token", &token), ("token_type_hint", "refresh_token")]).await;
        }
    }

    /// The address at which the browser ends its session with the provider, and then returns to `link`.
    pub(super) fn sign_out(&self, id_token: &str, link: &str) -> Option<String> {
        let parameters =
            [("id_token_hint", id_token), ("client_id", &self.oidc.client_id), ("post_logout_redirect_uri", link)];
        Some(with_query(self.end_session.as_ref()?, parameters.into_iter()))
    }

    async fn post(&self, url: &str, fields: &[(&str, &str)]) -> Result<Value, Failure> {
        let Oidc { service, client_id, client_secret, parameters, .. } = &self.oidc;
        let (mut service, mut fields) = (service.clone(), fields.to_vec());
        // RFC 8707 wants the resource in this request, too.
        fields
            .extend(parameters.iter().filter(|(name, _)| name == "resource").map(|(_, it)| ("resource", it.as_str())));
        match client_secret {
            Some(secret) if !self.wants_posted_secret => {
                let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                service = service.with_login(&format!("{}:{}", encoded(client_id), encoded(secret)));
            }
            Some(secret) => fields.extend([("client_id", client_id.as_str()), ("client_secret", secret)]),
            None => fields.push(("client_id", client_id)),
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        read(url, service.send("POST", url, Some(form), REQUEST_TIME).await)
    }
}

fn read(url: &str, answer: Result<(u16, Value), String>) -> Result<Value, Failure> {
    let outage = |reason: &str| Failure { reason: format!("no answer from {url}: {reason}"), is_outage: true };
    match answer.map_err(|reason| outage(&reason))? {
        (200, json) => Ok(json),
        // The description may repeat a token or the secret.
        (400 | 401, json) if json["error"].is_string() => Err(refusal(json["error"].as_str().unwrap_or_default(), "")),
        (status, _) => Err(outage(&format!("HTTP status {status}"))),
    }
}

pub(super) fn refusal(error: &str, description: &str) -> Failure {
    let hint = if error == "invalid_client" {
        "check console.oidc.client.id and console.oidc.client.secret"
    } else {
        description
    };
    let joint = if hint.is_empty() { "" } else { ": " };
    Failure::refused(format!("the provider answers {}{joint}{}", printable(error), printable(hint)))
}

/// Returns the start of a stranger's text, for a page and for a line of the log.
fn printable(text: &str) -> String {
    text.chars().take(300).map(|it| if it.is_control() { ' ' } else { it }).collect()
}
