//! The tokens of one user. A task refreshes them for as long as a session or a rebalance needs them.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::Duration,
};

use milena_sasl::oauth::openid::Bearer;
use tokio::{runtime::Handle, task::spawn_local, time::sleep};

use super::{
    Failure, now_ms,
    provider::{Provider, Tokens},
};
use crate::sessions::LOGGER;

/// The shortest pause between two refreshes.
const PAUSE_MIN: Duration = Duration::from_secs(1);

pub(crate) struct Grant {
    /// The name that brokers read from the token.
    pub(crate) user: String,
    pub(crate) bearer: Bearer,
    provider: Provider,
    id_token: String,
    /// The claim `sub` of that token. A refresh must not change it.
    subject: Option<String>,
    refresh_token: RefCell<Option<String>>,
    /// When the token expires; 0 after the provider has refused a refresh.
    expiry_ms: Cell<i64>,
    /// The refresh token is revoked only after a logout. When Keycloak revokes a token, it also ends the user's newer
    /// sessions in that browser.
    has_logged_out: Cell<bool>,
}

impl Grant {
    pub(super) fn begin(
        provider: Provider,
        Tokens { bearer, user, expiry_ms, id, subject, refresh }: Tokens,
    ) -> Rc<Self> {
        let grant = Rc::new(Self {
            user,
            bearer: Bearer::default(),
            provider,
            id_token: id.unwrap_or_default(),
            subject,
            refresh_token: RefCell::new(refresh),
            expiry_ms: Cell::new(expiry_ms),
            has_logged_out: Cell::new(false),
        });
        grant.bearer.replace(&bearer);
        spawn_local(Self::keep_fresh(Rc::downgrade(&grant)));
        grant
    }

    /// Whether the user must sign in again.
    pub(crate) fn is_over(&self) -> bool {
        self.expiry_ms.get() <= now_ms()
    }

    /// Records a logout. Returns the provider's sign-out URL, if it has one.
    pub(crate) fn sign_out(&self, link: &str) -> Option<String> {
        self.has_logged_out.set(true);
        self.provider.sign_out(&self.id_token, link)
    }

    /// Refreshes the token after two thirds of its remaining lifetime. This allows several attempts while the provider
    /// is down.
    async fn keep_fresh(grant: Weak<Self>) -> Option<()> {
        loop {
            let left_ms = grant.upgrade().filter(|grant| !grant.is_over())?.expiry_ms.get().saturating_sub(now_ms());
            sleep(Duration::from_millis(left_ms.unsigned_abs() / 3 * 2).max(PAUSE_MIN)).await;

            let grant = grant.upgrade()?;
            let refresh_token = grant.refresh_token.borrow().clone()?;
            if let Err(Failure { reason, is_outage }) = grant.refresh(&refresh_token).await {
                tracing::info!(
                    target: LOGGER,
                    "Cannot refresh the token of user {}: {reason}",
                    grant.user.escape_debug()
                );
                if !is_outage {
                    grant.expiry_ms.set(0);
                    grant.bearer.replace("");
                }
            }
        }
    }

    async fn refresh(&self, refresh_token: &str) -> Result<(), Failure> {
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
        let response = self.provider.call(&form).await?;
        // The old refresh token may now be invalid, even if the checks below fail.
        if let Some(new) = response.text("refresh_token") {
            self.refresh_token.replace(Some(new));
        }

        let Tokens { bearer, user, expiry_ms, subject, .. } = self.provider.tokens(&response, None).await?;
        if user != self.user || (subject.is_some() && subject != self.subject) {
            return Err(Failure::refused("the new token belongs to a different user"));
        }
        self.bearer.replace(&bearer);
        self.expiry_ms.set(expiry_ms);
        Ok(())
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        let token = self.refresh_token.take().filter(|_| self.has_logged_out.get());
        if let (Some(token), Ok(runtime)) = (token, Handle::try_current()) {
            runtime.spawn(self.provider.clone().revoke(token));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        io::{BufRead as _, BufReader, Read as _, Write as _},
        net::TcpListener,
    };

    use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
    use milena_sasl::JvmOptions;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::{Value, json};

    use super::*;
    use crate::oidc::{Oidc, USER_CLAIM};

    fn key() -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
    }

    fn keys(id: &str) -> Value {
        json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": id, "x": BASE64.encode(key().public_key())}]})
    }

    /// A response with an ID token of the user `ann`.
    fn tokens(issuer: &str, key_id: &str, subject: &str) -> Value {
        let claims =
            json!({"iss": issuer, "aud": "console", "sub": subject, "name": "ann", "exp": now_ms() / 1000 + 600});
        let signed = [json!({"alg": "EdDSA", "kid": key_id}), claims].map(|it| BASE64.encode(it.to_string())).join(".");
        let signature = BASE64.encode(key().sign(signed.as_bytes()));
        json!({"id_token": format!("{signed}.{signature}"), "refresh_token": "new"})
    }

    /// Signs in as the subject `1`, and refreshes. The provider sends the `responses` to the refresh, in their order.
    /// Returns whether the session ends, if the refresh fails.
    async fn refresh(responses: impl FnOnce(&str) -> Vec<Value>) -> Result<(), bool> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let discovery = json!({"issuer": url, "authorization_endpoint": url, "token_endpoint": url, "jwks_uri": url});
        let responses = [vec![discovery, keys("a"), tokens(&url, "a", "1")], responses(&url)].concat();
        std::thread::spawn(move || {
            for (body, socket) in responses.iter().map(Value::to_string).zip(listener.incoming().flatten()) {
                let mut reader = BufReader::new(&socket);
                let head: Vec<_> =
                    (&mut reader).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
                let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                reader.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
                write!(&socket, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
                    .unwrap();
            }
        });

        let settings =
            [("oidc.issuer", &*url), ("oidc.client.id", "console"), ("oidc.token", "id"), (USER_CLAIM, "name")];
        let settings: BTreeMap<_, _> = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let oidc = Oidc::read(&settings, &settings, &JvmOptions::default()).unwrap().unwrap();
        let provider = Provider::discover(&oidc).await.map_err(|it| it.reason).unwrap();
        let response = provider.call(&[]).await.map_err(|it| it.reason).unwrap();
        let first = provider.tokens(&response, None).await.map_err(|it| it.reason).unwrap();
        let session = async {
            let grant = Grant::begin(provider, Tokens { refresh: Some("old".to_owned()), ..first });
            let refreshed = grant.refresh("old").await;
            assert_eq!(grant.refresh_token.borrow().as_deref(), Some("new"));
            refreshed.map_err(|failure| !failure.is_outage)
        };
        tokio::task::LocalSet::new().run_until(session).await
    }

    #[tokio::test]
    async fn a_refresh_without_an_id_token_keeps_the_session() {
        assert_eq!(refresh(|_| vec![keys("a"), json!({"refresh_token": "new"})]).await, Err(false));
    }

    #[tokio::test]
    async fn a_refresh_must_keep_the_subject() {
        assert_eq!(refresh(|url| vec![keys("a"), tokens(url, "a", "1")]).await, Ok(()));
        assert_eq!(refresh(|url| vec![keys("a"), tokens(url, "a", "2")]).await, Err(true));
    }

    #[tokio::test]
    async fn an_unknown_key_is_fetched_once() {
        assert_eq!(refresh(|url| vec![keys("a"), tokens(url, "b", "1"), keys("b")]).await, Ok(()));
        assert_eq!(refresh(|url| vec![keys("a"), tokens(url, "b", "1"), keys("a")]).await, Err(true));
    }
}
