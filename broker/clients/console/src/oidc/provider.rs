//! The endpoints of an identity provider, and the requests to them.

use std::time::Duration;

use milena_net::{identity_provider::with_truststore, rest::is_private};
use milena_sasl::oauth::openid::{Expected, user_and_expiry};
use milena_utils::text::printable;
use serde_json::Value;

use super::{Failure, Oidc, USER_CLAIM, now_ms, with_query};

const REQUEST_TIME: Duration = Duration::from_secs(10);
/// The request fields whose values must not appear in an error message.
const SECRET_FIELDS: [&str; 4] = ["code", "code_verifier", "refresh_token", "token"];
/// Temporary errors: the provider has neither accepted nor rejected the request.
const PASSING_ERRORS: [&str; 4] = ["server_error", "temporarily_unavailable", "slow_down", "too_many_requests"];

/// The content of a provider's discovery document.
#[derive(Clone)]
pub(super) struct Provider {
    oidc: Oidc,
    pub(super) authorization: String,
    token: String,
    keys: String,
    revocation: Option<String>,
    end_session: Option<String>,
    /// Whether each authorization response includes the issuer (RFC 9207).
    pub(super) names_itself: bool,
    /// Whether the provider has the scope `groups`.
    pub(super) offers_groups: bool,
    /// Whether the provider accepts the client secret only in the form.
    wants_posted_secret: bool,
}

/// One response of the token endpoint, not checked yet.
pub(super) struct Response {
    json: Value,
    /// The provider's keys from before the request.
    keys: Value,
}

impl Response {
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.json[name].as_str().map(str::to_owned)
    }
}

/// The tokens of a checked response.
pub(super) struct Tokens {
    /// The token for the brokers.
    pub(super) bearer: String,
    /// The user name that brokers read from the token.
    pub(super) user: String,
    pub(super) expiry_ms: i64,
    pub(super) id: Option<String>,
    /// The claim `sub` of the ID token.
    pub(super) subject: Option<String>,
    pub(super) refresh: Option<String>,
}

impl Provider {
    pub(super) async fn discover(oidc: &Oidc) -> Result<Self, Failure> {
        let url = format!("{}/.well-known/openid-configuration", oidc.issuer.trim_end_matches('/'));
        let document = read(&url, oidc.service.send("GET", &url, None, REQUEST_TIME).await)?;
        if document["issuer"] != oidc.issuer {
            let named = excerpt(document["issuer"].as_str().unwrap_or_default());
            return Err(Failure::refused(format!(
                "the provider reports the issuer \"{named}\", but console.oidc.issuer is \"{}\"",
                oidc.issuer
            )));
        }

        let optional = |name: &str| document[name].as_str().filter(|url| is_private(url)).map(str::to_owned);
        let required = |name| {
            optional(name)
                .ok_or_else(|| Failure::refused(format!("{name} in {url} is missing, or is not an https URL")))
        };
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        Ok(Self {
            oidc: oidc.clone(),
            authorization: required("authorization_endpoint")?,
            token: required("token_endpoint")?,
            keys: required("jwks_uri")?,
            revocation: optional("revocation_endpoint"),
            end_session: optional("end_session_endpoint"),
            names_itself: document["authorization_response_iss_parameter_supported"] == true,
            offers_groups: document["scopes_supported"]
                .as_array()
                .is_some_and(|all| all.iter().any(|it| it == "groups")),
            wants_posted_secret: methods.is_some_and(|all| all.iter().all(|it| it != "client_secret_basic")),
        })
    }

    /// Sends a request to the token endpoint.
    pub(super) async fn call(&self, form: &[(&str, &str)]) -> Result<Response, Failure> {
        // Fetch the keys first. A code or a refresh token may be valid for only one request, so the tokens would be
        // lost if fetching the keys failed afterwards.
        let keys = self.fetch_keys().await?;
        Ok(Response { json: self.post(&self.token, form).await?, keys })
    }

    /// Checks the tokens of a response. Only a refresh has no `nonce`, and may come without an ID token.
    pub(super) async fn tokens(&self, response: &Response, nonce: Option<&str>) -> Result<Tokens, Failure> {
        let Oidc { issuer, client_id, user_claims, sends_id_token, .. } = &self.oidc;
        let (id, mut subject) = (response.text("id_token"), None);
        if id.is_some() || nonce.is_some() {
            let expected = Expected { issuer, client_id, nonce };
            let check =
                |keys: &Value| expected.check(id.as_deref().unwrap_or_default(), keys.to_string().as_bytes(), now_ms());
            let checked = match check(&response.keys) {
                // The provider may have rotated its keys since.
                Err(_) => check(&self.fetch_keys().await?),
                accepted => accepted,
            };
            subject =
                Some(checked.map_err(|reason| Failure::refused(format!("the ID token is not accepted: {reason}")))?);
        } else if *sends_id_token {
            // OpenID Connect Core 12.2 allows this. The present token stays valid.
            return Err(Failure { reason: "the provider has sent no new ID token".to_owned(), is_outage: true });
        }

        let bearer = if *sends_id_token { id.clone() } else { response.text("access_token") }.unwrap_or_default();
        let (user, expiry_ms) = user_and_expiry(&bearer, user_claims, now_ms()).map_err(|reason| {
            Failure::refused(format!(
                "brokers cannot use the token: {reason}. They read the user name from the claim {user_claims} \
                 ({USER_CLAIM}). See also console.oidc.scope, console.oidc.token and console.oidc.parameters"
            ))
        })?;
        Ok(Tokens { bearer, user, expiry_ms, id, subject, refresh: response.text("refresh_token") })
    }

    async fn fetch_keys(&self) -> Result<Value, Failure> {
        read(&self.keys, self.oidc.service.send("GET", &self.keys, None, REQUEST_TIME).await)
    }

    /// Revokes a refresh token (RFC 7009).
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
        let secrets = fields.iter().filter(|(name, _)| SECRET_FIELDS.contains(name)).map(|(_, secret)| *secret);
        let secrets: Vec<&str> = secrets.chain(client_secret.as_deref()).collect();
        let (mut service, mut fields) = (service.clone(), fields.to_vec());
        // RFC 8707 wants the resource in this request, too.
        fields
            .extend(parameters.iter().filter(|(name, _)| name == "resource").map(|(_, it)| ("resource", it.as_str())));
        match client_secret {
            Some(secret) if !self.wants_posted_secret => {
                service = service.with_login(&format!("{}:{}", encoded(client_id), encoded(secret)));
            }
            Some(secret) => fields.extend([("client_id", client_id.as_str()), ("client_secret", secret)]),
            None => fields.push(("client_id", client_id)),
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let response = service.send("POST", url, Some(form), REQUEST_TIME).await;
        let login = service.authorization.as_deref().and_then(|header| header.strip_prefix("Basic "));
        match response
            .as_ref()
            .ok()
            .and_then(|(status, json)| refusal_in(*status, json, secrets.into_iter().chain(login)))
        {
            Some(refusal) => Err(refusal),
            None => read(url, response),
        }
    }
}

fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn read(url: &str, response: Result<(u16, Value), String>) -> Result<Value, Failure> {
    let outage = |reason: &str| Failure { reason: format!("no response from {url}: {reason}"), is_outage: true };
    match response.map_err(|reason| outage(&with_truststore(reason, "console.oidc.ssl.truststore.location")))? {
        (200, json) => Ok(json),
        (status, _) => Err(outage(&format!("HTTP status {status}"))),
    }
}

/// Classifies a response by its field `error`, because the HTTP status varies by provider: Auth0 uses 403.
fn refusal_in<'a>(status: u16, json: &Value, secrets: impl Iterator<Item = &'a str>) -> Option<Failure> {
    let is_final = |error: &&str| (400..500).contains(&status) && status != 429 && !PASSING_ERRORS.contains(error);
    let error = json["error"].as_str().filter(is_final)?;
    let mut description = json["error_description"].as_str().unwrap_or_default().to_owned();
    for secret in secrets.filter(|secret| !secret.is_empty()) {
        description = description.replace(secret, "‹hidden›").replace(&encoded(secret), "‹hidden›");
    }
    Some(refusal(error, &description))
}

pub(super) fn refusal(error: &str, description: &str) -> Failure {
    let is_about_client = ["invalid_client", "unauthorized_client"].contains(&error);
    let hint = if is_about_client { "; check console.oidc.client.id and console.oidc.client.secret" } else { "" };
    let joint = if description.is_empty() { "" } else { ": " };
    Failure::refused(format!("the provider returned {}{joint}{}{hint}", excerpt(error), excerpt(description)))
}

/// Truncates an untrusted text and escapes its control characters, for a page or a log line.
fn excerpt(text: &str) -> String {
    printable(&text.chars().take(300).collect::<String>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refusal_is_known_by_its_error_and_repeats_no_secret() {
        let reason = |status, error| {
            let json = json!({"error": error, "error_description": "AADSTS7: a&b (a%26b) is wrong"});
            refusal_in(status, &json, ["a&b", ""].into_iter()).map(|it| it.reason)
        };
        let expected = "the provider returned invalid_grant: AADSTS7: ‹hidden› (‹hidden›) is wrong";
        assert_eq!(reason(403, "invalid_grant").unwrap(), expected);
        assert!(reason(401, "unauthorized_client").unwrap().ends_with("console.oidc.client.secret"));
        assert_eq!(
            [reason(400, "temporarily_unavailable"), reason(429, "denied"), reason(502, "bad")],
            [None, None, None]
        );
    }
}
