//! Authenticates and authorizes nodes on the controller's listener, before any message of the peer has an effect.
//!
//! After TLS, the first request distinguishes nodes from Kafka's clients. A node begins with its greeting, or with
//! SaslHandshake on a listener with SASL. Kafka's clients begin with ApiVersions: their connections go to the server,
//! which authenticates them.

use std::{
    fmt, io,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
};

use kafka_protocol::messages::ApiKey;
use milena_metadata::MetadataImage;
use milena_net::{PeerStream, listener::Incoming};
use milena_protocol::principal::{Groups, Principal};
use milena_sasl::{Server, ServerExchange, ServerStep, Session};
use milena_storage::env::Clock;
use tokio::sync::Semaphore;

use super::{Peers, greeting::KEY};
use crate::access::Access;

/// Maximum size of a message until the peer has sent its greeting.
pub(super) const HANDSHAKE_BYTES_MAX: usize = 64 * 1024;

/// Limits the threads on which peers that have not authenticated yet run the Kerberos library.
static KERBEROS_THREADS: Semaphore = Semaphore::const_new(8);

/// A peer that connects as a node.
pub(super) struct Caller<'a> {
    access: &'a Access,
    /// `None` if the peer has skipped SASL.
    principal: Option<Principal>,
    groups: Groups,
    host: IpAddr,
}

impl Access {
    /// Runs TLS and SASL with a node, or passes a client on.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] if the peer fails to authenticate.
    pub(super) async fn receive(
        &self,
        mut incoming: Incoming,
        peers: &Peers,
        clock: &dyn Clock,
    ) -> io::Result<Option<(PeerStream, Caller<'_>)>> {
        let certificate = match &self.tls {
            Some((tls, _)) => incoming.handshake(tls).await?,
            None => None,
        };
        let key = incoming.first_api_key().await?;
        let is_node = key == KEY || key == ApiKey::SaslHandshake as i16 && self.sasl.is_some();
        if !is_node {
            let clients = self.clients.as_ref().ok_or(io::ErrorKind::Unsupported)?;
            clients.try_send(incoming.hand_over()?).map_err(|_| io::ErrorKind::WouldBlock)?;
            return Ok(None);
        }
        let host = incoming.peer.ip();
        let mut stream = PeerStream::from(incoming);
        let (principal, groups) = match (&self.sasl, &self.tls) {
            (Some(_), _) if key == KEY => (None, Groups::NONE),
            (Some(server), _) => {
                let session = authenticate(server, &mut stream, &self.users(peers), clock).await?;
                (Some(session.principal), session.groups)
            }
            (None, Some((_, rules))) => (Some(rules.principal(certificate.as_deref()).map_err(denied)?), Groups::NONE),
            (None, None) => (Some(Principal::anonymous()), Groups::NONE),
        };
        Ok(Some((stream, Caller { access: self, principal, groups, host })))
    }

    /// The image with the SCRAM credentials. While the log is still being read, a password may have been changed in it.
    fn users(&self, peers: &Peers) -> Arc<MetadataImage> {
        let has_read_log = peers.is_new.load(Ordering::Acquire) || peers.member.get().is_some();
        let image = peers.published.image();
        if has_read_log && image.cluster.is_none() { Arc::clone(&self.formatted) } else { image }
    }
}

impl Caller<'_> {
    /// Why this peer is currently not authorized.
    pub(super) fn refusal(&self, peers: &Peers) -> Option<String> {
        let Some(principal) = &self.principal else {
            return Some(
                "the controller's listener requires SASL. Compare listener.security.protocol.map on both nodes"
                    .to_owned(),
            );
        };
        let authorizer = self.access.authorizer.as_ref()?;
        let image = peers.published.image();
        // Without metadata the ACLs are unknown, so `allow.everyone.if.no.acl.found` must not count.
        let (is_allowed, reason) = if image.features.metadata_version() > 0 {
            let is_allowed = authorizer.allows_cluster_action(&image, principal, &self.groups, self.host);
            (is_allowed, "does not have the CLUSTER_ACTION permission. Add the nodes to super.users")
        } else {
            let is_allowed = authorizer.is_super_user(principal);
            (
                is_allowed,
                "must wait until the controller has loaded the ACLs. If this persists, add the nodes to super.users",
            )
        };
        (!is_allowed).then(|| format!("{} {reason}", principal.as_str().escape_debug()))
    }
}

async fn authenticate(
    server: &Arc<Server>,
    stream: &mut PeerStream,
    image: &Arc<MetadataImage>,
    clock: &dyn Clock,
) -> io::Result<Session> {
    let mut exchange = ServerExchange::new(Arc::clone(server));
    let mut again = None;
    loop {
        let frame = if let Some(frame) = again.take() {
            frame
        } else {
            let received = stream.receive(server.receive_bytes_max().min(HANDSHAKE_BYTES_MAX)).await?;
            received.ok_or(io::ErrorKind::UnexpectedEof)?
        };
        let (image, now, may_block, copy) = (Arc::clone(image), clock.now(), exchange.may_block(), frame.clone());
        let receive = move || (exchange.receive(copy, &image, now), exchange);
        // A slow disk under the keytab or the replay cache must not delay Raft.
        let step;
        (step, exchange) = if may_block {
            let thread = KERBEROS_THREADS.acquire().await.map_err(io::Error::other)?;
            tokio::task::spawn_blocking(move || (receive(), thread)).await?.0
        } else {
            receive()
        };
        match step {
            ServerStep::Send(response) => stream.send(&response).await?,
            ServerStep::AwaitKeys => {
                milena_net::identity_provider::await_keys(server).await;
                again = Some(frame);
            }
            ServerStep::ApiVersions => return Err(io::ErrorKind::InvalidData.into()),
            ServerStep::Done { response: None, session } => return Ok(session),
            ServerStep::Done { response: Some(response), session } => {
                return stream.send(&response).await.map(|()| session);
            }
            ServerStep::Failed { response, reason } => {
                tokio::time::sleep(server.failure_delay()).await;
                if let Some(response) = response {
                    // The failure is logged also if the peer has left.
                    let _ = stream.send(&response).await;
                }
                return Err(denied(reason));
            }
        }
    }
}

fn denied(reason: impl fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason.to_string())
}
