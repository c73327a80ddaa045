//! Ends a client's connection after its SCRAM user or its delegation token was removed.
//!
//! A connection is woken only when a credential changes, so requests pay nothing for this. Kafka keeps such a connection
//! until it must re-authenticate.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use milena_sasl::Session;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::node::Node;

/// How long a credential may be missing. Some tools change a password by removing the user and creating it again.
const GRACE: Duration = Duration::from_mins(1);

/// The newest authentication of a connection.
pub(super) struct Login {
    pub(super) session: Session,
    /// Whether the peer has the listener and the permission of a broker. Any client can claim to be a broker.
    pub(super) may_be_broker: bool,
}

/// Notifies `changes` whenever SCRAM credentials or delegation tokens have changed. Never returns.
pub(super) async fn follow_credentials(node: &Node, changes: &watch::Sender<()>) {
    let mut applied = node.replicas.changes();
    let mut known = None;
    loop {
        let image = node.image();
        let credentials = Some((image.scram.clone(), image.delegation_tokens.clone()));
        drop(image);
        if credentials != known {
            changes.send_replace(());
        }
        known = credentials;
        if applied.changed().await.is_err() {
            return pending().await;
        }
    }
}

/// Completes when the credential of a client has been missing for [`GRACE`].
pub(super) async fn revoked(
    node: Arc<Node>,
    mut changes: watch::Receiver<()>,
    mut login: watch::Receiver<Option<Login>>,
    claims_to_be_broker: impl Fn() -> bool,
) {
    let is_revoked = |login: &Login| {
        let image = node.image();
        // Kafka's brokers make no such claim.
        let is_broker = login.may_be_broker && (claims_to_be_broker() || image.is_joined());
        !is_broker && login.session.is_revoked(&image)
    };
    loop {
        until(&mut changes, &mut login, is_revoked).await;
        let has_returned = timeout(GRACE, until(&mut changes, &mut login, |login| !is_revoked(login))).await.is_ok();
        // A broker makes its claim after the login, and that wakes nothing.
        if !has_returned && login.borrow().as_ref().is_some_and(is_revoked) {
            return;
        }
    }
}

/// Waits until the peer has authenticated and the condition holds.
async fn until(
    changes: &mut watch::Receiver<()>,
    login: &mut watch::Receiver<Option<Login>>,
    holds: impl Fn(&Login) -> bool,
) {
    loop {
        changes.mark_unchanged();
        if login.borrow_and_update().as_ref().is_some_and(&holds) {
            return;
        }
        let is_revocable = login.borrow().as_ref().is_some_and(|login| login.session.is_revocable());
        tokio::select! {
            Ok(()) = changes.changed(), if is_revocable => {}
            Ok(()) = login.changed() => {}
            else => pending().await,
        }
    }
}
