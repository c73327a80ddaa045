//! Checks the headers and the login of a request, and bounds its memory.

use std::rc::Rc;
use std::sync::Arc;

use milena_protocol::principal::{Groups, Principal};
use milena_registry::{Request, Response};
use milena_server::audit::DecidingGroups;
use milena_server::node::Node;
use milena_server::registry::Caller;

use super::audit::AuditLine;
use super::logins::Logins;
use super::memory::RegistryMemory;
use super::policy::{self, Entry};
use super::store::{Call, Store, unavailable};

pub(super) struct Gate {
    pub(super) node: Arc<Node>,
    pub(super) entry: Entry,
    pub(super) logins: Logins,
    pub(super) store: Rc<Store>,
    pub(super) memory: RegistryMemory,
}

impl Gate {
    pub(super) async fn respond(self: Rc<Self>, http: milena_http::Request) -> milena_http::Response {
        let (Ok(Response { status, body }) | Err(Response { status, body })) = Box::pin(self.admit(&http)).await;
        let (status, body) = if let Some(body) = self.memory.for_response(body) {
            (status, body)
        } else {
            let refusal = unavailable("other large responses are still being sent");
            (refusal.status, refusal.body.into())
        };
        let response = milena_http::Response::new(status, policy::content_type(&http), body)
            .with_header("x-content-type-options", "nosniff")
            .with_header("cross-origin-resource-policy", "same-origin")
            .with_header("cache-control", "no-store");
        if status == 401 { response.with_header("www-authenticate", "Basic realm=\"schemas\"") } else { response }
    }

    async fn admit(&self, http: &milena_http::Request) -> Result<Response, Response> {
        self.entry.check(http)?;
        let (principal, groups) = self.log_in(http).await?;
        let caller = Caller { principal, groups, host: http.peer.ip(), deciding_groups: DecidingGroups::default() };

        let _permit = self
            .memory
            .for_request(Request::weight(&http.body))
            .ok_or_else(|| unavailable("too many large requests are waiting"))?;
        let method = if http.method == "HEAD" { "GET" } else { http.method.as_str() };
        let target = if http.query.is_empty() { http.path.clone() } else { format!("{}?{}", http.path, http.query) };
        let request = Request::parse(method, &target, &http.body)?;

        let user_agent = http.header("user-agent").unwrap_or_default();
        let audit = request.change().map(|change| AuditLine::new(&self.node, &caller, user_agent, change));
        let call = Call { request: &request, caller: &caller, method, target: &target, audit: audit.as_ref() };
        let response = self.serve(http, &call).await;
        if let Some(audit) = &audit {
            audit.status.set(Some(response.status));
        }
        Ok(response)
    }

    async fn serve(&self, http: &milena_http::Request, call: &Call<'_>) -> Response {
        if call.request.is_write() && matches!(self.entry, Entry::Open { may_write: false, .. }) {
            return Response::error(403, 40301, "schema.registry.anonymous.access allows only reads.");
        }
        if policy::is_lookup_by_id(call.method, &http.path) {
            let names_subject = http.parameter("subject").is_some_and(|subject| !subject.is_empty());
            if let Some(response) = self.store.known(call, names_subject).await {
                return response;
            }
        }
        self.store.respond(call).await
    }

    async fn log_in(&self, http: &milena_http::Request) -> Result<(Principal, Groups), Response> {
        let Entry::Login { listener } = &self.entry else { return Ok((Principal::anonymous(), Groups::NONE)) };
        let Some(header) = http.header("authorization") else {
            return Err(Response::error(401, 40101, "Log in with the password or the token of a Kafka user."));
        };
        let user = self.logins.user(listener, header).await;
        user.map(|(user, groups)| (Principal::user(&user), groups)).ok_or_else(|| {
            // The user name is not logged, because it may be a password in the wrong place.
            tracing::info!(target: super::LOGGER, "A schema registry login from {} failed", http.peer.ip());
            Response::error(401, 40101, "The user name, the password or the token is wrong.")
        })
    }
}
