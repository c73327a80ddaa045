//! The routes for signing in and out with an identity provider.

use std::rc::Rc;

use milena_http::{Request, Response};
use milena_sasl::Login;

use super::{Gate, HOST_ACL, cookie_of, cookies, own_page};
use crate::{
    oidc::{Failure, Oidc, state_of},
    sessions::{self, LOGGER},
    view::{self, frame, text::Text},
    visit::{Account, Fields, redirect},
};

/// Time limit for signing in at the provider.
const SIGN_IN_SECONDS: u32 = 600;
/// Maximum size of the encoded link in a cookie. nginx refuses a request whose cookies have more than 8 KiB together.
const NEXT_BYTES_MAX: usize = 1500;
/// Maximum concurrent sign-ins. Each tab has its own cookie, and a proxy may reject a request with too many.
const SIGN_INS_MAX: usize = 3;
const TOKEN_REFUSED: &str = "The brokers reject the token from your identity provider. The broker log has the reason. \
    The token's issuer and audience must match sasl.oauthbearer.expected.issuer and \
    sasl.oauthbearer.expected.audience.";

impl Gate {
    /// Sends the browser to the provider.
    pub(super) async fn begin_sign_in(&self, oidc: &Oidc, request: &Request, fields: &Fields) -> Response {
        let (link, secret) = (self.policy.link(), sessions::secret());
        let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let next = Some(fields.text("next")).filter(|next| encoded(next).len() <= NEXT_BYTES_MAX).unwrap_or_default();
        // The browser returns to the console's own address, and brings only the cookies of that host.
        if !self.policy.is_at_link(request.header("host").unwrap_or_default()) {
            return redirect(&format!("{link}{}", &crate::visit::link("sign-in", &[("next", next)])[2..]));
        }
        match oidc.begin(&link, &secret).await {
            Ok(url) => {
                let value = format!("{secret}.{}", encoded(next));
                let cookie = self.sign_in_cookie(&self.sign_in_name(&state_of(&secret)), &value, SIGN_IN_SECONDS);
                let prefix = self.sign_in_name("");
                let begun: Vec<_> = cookies(request).filter(|(name, _)| name.starts_with(&prefix)).collect();
                let oldest =
                    begun.iter().rev().skip(SIGN_INS_MAX - 1).map(|(name, _)| self.sign_in_cookie(name, "", 0));
                [cookie].into_iter().chain(oldest).fold(redirect(&url), |all, it| all.with_header("set-cookie", it))
            }
            Err(failure) => self.not_signed_in(request, next, &failure),
        }
    }

    /// Handles the provider's response, and begins a session if the brokers accept the token.
    pub(super) async fn finish_sign_in(&self, oidc: &Oidc, request: &Request) -> Response {
        let name = self.sign_in_name(&request.parameter("state").unwrap_or_default());
        let cookie = cookie_of(request, &name);
        let (secret, next) = cookie.split_once('.').unwrap_or_default();
        let next = form_urlencoded::parse(next.as_bytes()).next().unwrap_or_default().0;
        let grant = match oidc.finish(&self.policy.link(), secret, request).await {
            Ok(grant) => grant,
            Err(failure) => return self.not_signed_in(request, &next, &failure),
        };

        let (user, peer) = (grant.user.clone(), request.peer.ip());
        let pool = self.shared.pool.with_login(Login::of_bearer(grant.bearer.clone()));
        // The broker may wait for the provider's new key, which can exceed the time limit of a read.
        match pool.once(async |client| client.metadata(Some(&[])).await).await {
            Err(_) if pool.is_refused() => return self.entrance(401, &next, "", Some(TOKEN_REFUSED)),
            Err(error) => return self.entrance(502, &next, "", Some(&error.message)),
            Ok(_) if (self.has_host_acl)(&user, Some(&grant.bearer)) => {
                return self.entrance(403, &next, "", Some(HOST_ACL));
            }
            Ok(_) => tracing::info!(target: LOGGER, "User {} signed in from {peer}", Text(&user)),
        }
        let registry = self.schemas.as_ref().map(|schemas| schemas.client_with(&grant.bearer));
        let account = Account { grant: Some(grant), ..Account::new(pool, registry) };
        self.begin(&user, account, &own_page(&next)).with_header("set-cookie", self.sign_in_cookie(&name, "", 0))
    }

    /// The response to a logout. The content security policy forbids a form to redirect to the provider, so a page
    /// redirects instead.
    pub(super) fn after_logout(&self, account: &Rc<Account>) -> Response {
        match account.grant.as_ref().and_then(|grant| grant.sign_out(&self.policy.link())) {
            Some(url) => view::html(200, frame::signed_out(&url)),
            None => redirect("./"),
        }
    }

    fn not_signed_in(&self, request: &Request, next: &str, Failure { reason, is_outage }: &Failure) -> Response {
        tracing::info!(target: LOGGER, "A sign-in from {} failed: {reason}", request.peer.ip());
        self.entrance(if *is_outage { 502 } else { 401 }, next, "", Some(&format!("Sign-in failed: {reason}.")))
    }

    /// The name of the cookie for the sign-in with this state.
    fn sign_in_name(&self, state: &str) -> String {
        let tag: String = state.chars().filter(char::is_ascii_alphanumeric).take(8).collect();
        format!("{}-sign-in-{tag}", self.cookie_name())
    }

    fn sign_in_cookie(&self, name: &str, value: &str, seconds: u32) -> String {
        format!("{name}={value}; {}; Max-Age={seconds}", self.cookie_attributes())
    }
}
