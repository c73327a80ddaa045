//! Checks `Host`, `Origin`, the session and the read-only mode before a request reaches a page.

mod sign_in;

use std::{
    cell::RefCell,
    net::IpAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use milena_client::Error;
use milena_http::{Request, Response};
use tokio::sync::Semaphore;

use crate::{
    Action, Cluster, Schemas,
    audit::{Audit, Auditing},
    oidc::CALLBACK,
    pages,
    policy::{Entry, Policy},
    pool::Pool,
    rights::Rights,
    sessions::{self, Attempts, LOGGER, Sessions},
    view::{self, frame},
    visit::{Account, Fields, Job, Visit, redirect},
};

const CONTENT_SECURITY_POLICY: &str =
    "default-src 'self'; object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";
/// Maximum pages rendered concurrently. Each may hold the cluster's metadata and a few megabytes of records.
const PAGES_AT_ONCE: usize = 8;
/// Maximum size of every form except the one that produces a record.
const SMALL_FORM_BYTES_MAX: usize = 256 * 1024;
/// Maximum size of the link to which the browser returns after a login.
const NEXT_BYTES_MAX: usize = 4096;
const CREDENTIAL_BYTES_MAX: usize = 1024;
const HOST_ACL: &str = "An ACL for a specific host applies to this user or its groups, so the user cannot use the \
    console. Brokers cannot enforce such an ACL here, because they see the console's address instead of the browser's.";

pub(crate) struct Gate {
    policy: Policy,
    /// The account of all users if there is no login. Otherwise it only holds the connection settings.
    shared: Rc<Account>,
    schemas: Option<Schemas>,
    has_host_acl: crate::HasHostAcl,
    audit: Box<dyn Fn(&Action) + Send>,
    /// The connection options for the shell commands that pages show.
    servers: String,
    sessions: RefCell<Sessions<Rc<Account>>>,
    attempts: RefCell<Attempts>,
    pages: Semaphore,
    job: Rc<Job>,
}

impl Gate {
    pub(crate) fn new(policy: Policy, cluster: Cluster) -> Self {
        let servers: Vec<String> = cluster.bootstrap.iter().map(ToString::to_string).collect();
        let mut servers = format!("--bootstrap-server {}", servers.join(","));
        if policy.entry != Entry::Open || cluster.settings.connector.tls.is_some() {
            servers += " --command-config client.properties";
        }
        let registry = cluster.schemas.as_ref().map(|schemas| schemas.client(None));
        Self {
            policy,
            shared: Rc::new(Account::new(Pool::new(cluster.bootstrap, cluster.settings), registry)),
            schemas: cluster.schemas,
            has_host_acl: cluster.has_host_acl,
            audit: cluster.audit,
            servers,
            sessions: RefCell::new(Sessions::new()),
            attempts: RefCell::default(),
            pages: Semaphore::new(PAGES_AT_ONCE),
            job: Rc::default(),
        }
    }

    /// Periodically removes idle sessions and closes old connections, even if no request arrives.
    pub(crate) async fn tidy(self: Rc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_secs(20)).await;
            let (mut sessions, now) = (self.sessions.borrow_mut(), Instant::now());
            sessions.expire(now);
            sessions.states().chain([&self.shared]).for_each(|account| account.pool.expire(now));
        }
    }

    pub(crate) async fn respond(self: Rc<Self>, request: Request) -> Response {
        self.admit(&request)
            .await
            .with_header("content-security-policy", CONTENT_SECURITY_POLICY)
            .with_header("x-content-type-options", "nosniff")
            .with_header("cache-control", "no-store")
            .with_header("cross-origin-resource-policy", "same-origin")
            .with_header("referrer-policy", "same-origin")
    }

    async fn admit(&self, request: &Request) -> Response {
        let Some(host) = request.header("host").filter(|host| self.policy.allows_host(host)) else {
            return Response::text(403, "The console does not accept this host name. Set it in console.url.\n");
        };
        let is_post = match request.method.as_str() {
            "GET" | "HEAD" => false,
            "POST" => true,
            _ => {
                return Response::text(405, "Only GET and POST are allowed.\n").with_header("allow", "GET, HEAD, POST");
            }
        };
        if is_post && !request.header("origin").is_some_and(|origin| self.policy.allows_origin(origin, host)) {
            return Response::text(403, "The request does not come from a page of this console.\n");
        }

        // A proxy may or may not remove the prefix.
        let prefix = self.policy.prefix();
        let path = match request.path.strip_prefix(prefix) {
            Some("") => return redirect(&format!("{prefix}/")),
            Some(rest) if rest.starts_with('/') => rest,
            _ => &request.path,
        };
        let route = path.strip_prefix('/').unwrap_or(path);
        if let Some(asset) = view::asset(route) {
            return asset;
        }
        if route.contains('/') {
            return view::html(404, frame::not_found(route));
        }

        if route != "produce" && request.body.len() > SMALL_FORM_BYTES_MAX {
            return Response::text(413, "The form is too large.\n");
        }

        let fields = Fields::of(request);
        match (&self.policy.entry, &self.policy.oidc, route) {
            (Entry::Open, ..) => self.show(request, route, fields, None, Rc::clone(&self.shared)).await,
            (Entry::Login(mechanisms), _, "login") if is_post => self.log_in(request, &fields, mechanisms).await,
            (_, Some(oidc), "sign-in") => Box::pin(self.begin_sign_in(oidc, request, &fields)).await,
            (_, Some(oidc), CALLBACK) => Box::pin(self.finish_sign_in(oidc, request)).await,
            (Entry::Token(token), _, "") if sessions::is_same(token, fields.text("token")) => {
                self.begin("token holder", Account::new(self.shared.pool.twin(), self.shared.registry.clone()), "./")
            }
            _ => self.in_session(request, route, fields).await,
        }
    }

    async fn in_session(&self, request: &Request, route: &str, fields: Fields) -> Response {
        let id = cookie_of(request, &self.cookie_name());
        let here = if request.method == "GET" { format!("{route}?{}", request.query) } else { String::new() };

        let own = |(user, account): (&str, &Rc<Account>)| (user.to_owned(), Rc::clone(account));
        let Some((user, account)) = self.sessions.borrow_mut().find(id, Instant::now()).map(own) else {
            return self.entrance(401, &here, "", None);
        };
        if route == "logout" && request.method == "POST" {
            self.sessions.borrow_mut().end(id);
            return self.after_logout(&account).with_header("set-cookie", self.cookie("") + "; Max-Age=0");
        }
        if account.grant.as_ref().is_some_and(|grant| grant.is_over()) {
            self.sessions.borrow_mut().end(id);
            return self.entrance(401, &here, "", Some("Your sign-in has expired."));
        }
        if (self.has_host_acl)(&user, account.grant.as_ref().map(|grant| &grant.bearer)) {
            self.sessions.borrow_mut().end(id);
            return self.entrance(403, &here, &user, Some(HOST_ACL));
        }
        // A page that refreshes itself does not keep its session alive.
        if request.header("x-refresh").is_none() {
            self.sessions.borrow_mut().touch(id, Instant::now());
        }

        let response = self.show(request, route, fields, Some(&user), Rc::clone(&account)).await;
        // Only the provider or the expiry ends a token's session. A broker may just lack the provider's newest key.
        if account.pool.is_refused() && account.grant.is_none() && matches!(self.policy.entry, Entry::Login(_)) {
            self.sessions.borrow_mut().end(id);
            return self.entrance(401, &here, &user, Some("The broker no longer accepts your password."));
        }
        response
    }

    async fn show(
        &self,
        request: &Request,
        route: &str,
        fields: Fields,
        user: Option<&str>,
        account: Rc<Account>,
    ) -> Response {
        let (may_change, connect, job, servers) =
            (self.policy.may_change, self.policy.connect.as_ref(), &self.job, &self.servers);
        let may_change_schemas = self.schemas.as_ref().is_some_and(|schemas| schemas.allows_changes);
        let rights = Rights::default();
        let is_submitted = request.method == "POST" && fields.get("preview").is_none();
        let auditing = if is_submitted { pages::auditing(route) } else { Auditing::None };
        let resource = fields.get("name").unwrap_or(fields.text("subject"));
        let audit = Audit::new(&*self.audit, auditing, (user, request.peer.ip()), route, resource);
        let visit = Visit {
            request,
            route,
            fields,
            user,
            account,
            job,
            may_change,
            servers,
            may_change_schemas,
            connect,
            rights,
            audit,
        };
        let response = if visit.is_post() && !may_change {
            Response::text(403, "This console is read-only.\n")
        } else {
            let _turn = self.pages.acquire().await;
            pages::respond(&visit).await
        };
        visit.audit.status.set(Some(response.status));
        response
    }

    async fn log_in(&self, request: &Request, fields: &Fields, mechanisms: &[&str]) -> Response {
        let (user, password, next) = (fields.text("user").trim(), fields.text("password"), fields.text("next"));
        let refuse = |status, reason: &str| self.entrance(status, next, user, Some(reason));
        let is_usable = |text: &str| (1..=CREDENTIAL_BYTES_MAX).contains(&text.len()) && !text.contains('\0');
        if !is_usable(user) || !is_usable(password) {
            return refuse(422, "Enter a user name and a password.");
        }
        let peer = request.peer.ip();
        if !self.attempts.borrow_mut().admit(peer, Instant::now()) {
            return refuse(429, "Too many logins have failed. Wait for a minute.");
        }

        let pool = match self.authenticate(mechanisms, user, password, peer).await {
            Ok(Some(pool)) => pool,
            Ok(None) => {
                // The user name is not logged, because users sometimes type their password into that field.
                tracing::info!(target: LOGGER, "A login from {peer} failed");
                return refuse(401, "The user name or the password is wrong.");
            }
            Err(error) => return refuse(502, &error.message),
        };
        self.attempts.borrow_mut().forgive(peer);
        if (self.has_host_acl)(user, None) {
            return refuse(403, HOST_ACL);
        }

        tracing::info!(target: LOGGER, "User {user} logged in from {peer}");
        let registry = self.schemas.as_ref().map(|schemas| schemas.client(Some((user, password))));
        self.begin(user, Account::new(pool, registry), &own_page(next))
    }

    /// Logs in and returns the user's pool. Returns `None` if every mechanism refuses the password.
    async fn authenticate(
        &self,
        mechanisms: &[&str],
        user: &str,
        password: &str,
        peer: IpAddr,
    ) -> Result<Option<Pool>, Error> {
        let mut last: Option<Pool> = None;
        for (refusals, mechanism) in mechanisms.iter().enumerate() {
            // The last attempt has found an address that responds.
            let pool = last.as_ref().unwrap_or(&self.shared.pool).of_user(mechanism, user, password)?;
            let log_in = || pool.read(async |client| client.metadata(Some(&[])).await);
            let mut outcome = log_in().await;
            // If the first address hangs, the check finds another one.
            if outcome.as_ref().is_err_and(|error| error.class.ends_with("TimeoutException")) {
                pool.check_brokers().await;
                if !pool.is_cut_off() {
                    outcome = log_in().await;
                }
            }
            match outcome {
                Ok(_) => return Ok(Some(pool)),
                Err(_) if pool.is_refused() => last = Some(pool),
                Err(error) => {
                    // During an outage no broker has checked the password, so the attempt does not count as failed.
                    if refusals == 0 {
                        self.attempts.borrow_mut().forgive(peer);
                    }
                    return Err(error);
                }
            }
        }
        Ok(None)
    }

    fn begin(&self, user: &str, account: Account, next: &str) -> Response {
        let id = self.sessions.borrow_mut().begin(user, Rc::new(account), Instant::now());
        redirect(next).with_header("set-cookie", self.cookie(&id))
    }

    /// Renders the page for a browser without a session.
    fn entrance(&self, status: u16, next: &str, user: &str, problem: Option<&str>) -> Response {
        let next = if next.len() > NEXT_BYTES_MAX { "" } else { next };
        let page = match &self.policy.entry {
            Entry::Login(mechanisms) => {
                frame::login(next, Some(user).filter(|_| !mechanisms.is_empty()), self.policy.oidc.is_some(), problem)
            }
            _ => frame::token_needed(),
        };
        view::html(status, page)
    }

    /// Cookies ignore ports, so two consoles on one host need different names.
    fn cookie_name(&self) -> String {
        format!("milena-{}", self.policy.listener.port)
    }

    fn cookie(&self, id: &str) -> String {
        format!("{}={id}; {}", self.cookie_name(), self.cookie_attributes())
    }

    /// `Lax` lets a link in a ticket open its page. GET changes nothing, and POST needs the console's `Origin`.
    fn cookie_attributes(&self) -> String {
        let secure = if self.policy.is_https() { "; Secure" } else { "" };
        format!("Path={}/; HttpOnly; SameSite=Lax{secure}", self.policy.prefix())
    }
}

/// Returns the names and values of the cookies. Browsers send the oldest first.
fn cookies(request: &Request) -> impl Iterator<Item = (&str, &str)> {
    request.header("cookie").unwrap_or_default().split(';').filter_map(|cookie| cookie.trim().split_once('='))
}

/// Returns the value of a cookie, or an empty string.
fn cookie_of<'a>(request: &'a Request, name: &str) -> &'a str {
    cookies(request).find(|(candidate, _)| *candidate == name).map_or("", |(_, value)| value)
}

/// Returns the link to `next` if that is a page of the console, and otherwise the link to the overview.
fn own_page(next: &str) -> String {
    let is_ours = pages::is_page(next.split('?').next().unwrap_or_default());
    let next = if is_ours && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "" };
    format!("./{}", next.trim_end_matches('?'))
}
