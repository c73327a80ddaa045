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
    refresh_token: RefCell<Option<String>>,
    /// When the token expires; 0 after the provider has refused a refresh.
    expiry_ms: Cell<i64>,
    /// Only then is the refresh token revoked. Keycloak also ends the user's newer sessions in that browser.
    has_logged_out: Cell<bool>,
}

impl Grant {
    pub(super) fn begin(provider: Provider, Tokens { bearer, user, expiry_ms, id, refresh }: Tokens) -> Rc<Self> {
        let grant = Rc::new(Self {
            user,
            bearer: Bearer::default(),
            provider,
            id_token: id.unwrap_or_default(),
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

    /// Notes a logout. Returns the address at which the browser signs out at the provider, if that has one.
    pub(crate) fn sign_out(&self, link: &str) -> Option<String> {
        self.has_logged_out.set(true);
        self.provider.sign_out(&self.id_token, link)
    }

    /// Refreshes after two thirds of the time that is left. So it tries several times while the provider is down.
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
        let Tokens { bearer, user, expiry_ms, refresh, .. } = self.provider.tokens(&form, None).await?;
        if refresh.is_some() {
            self.refresh_token.replace(refresh);
        }
        if user != self.user {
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
