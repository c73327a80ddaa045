//! The TLS handshake of an admitted connection, and the principal from its certificate.

use milena_config::TlsListener;
use milena_net::{Accepted, TlsFailure};
use tokio::sync::watch;

use super::connection::CloseReason;
use super::log;
use crate::handlers::context::ConnectionInfo;
use crate::node::Node;

/// Performs the handshake, and returns whether the connection may continue. On a SASL listener, the certificate does
/// not set the principal.
pub(super) async fn succeeds(
    node: &Node,
    listener: &TlsListener,
    accepted: &mut Accepted,
    info: &mut ConnectionInfo,
    stop: &mut watch::Receiver<bool>,
) -> bool {
    let certificate = tokio::select! {
        certificate = accepted.handshake(&listener.tls) => certificate,
        _ = stop.wait_for(|stop| *stop) => return false,
    };
    let refusal = match certificate {
        Ok(_) if listener.protocol.uses_sasl() => return true,
        Ok(certificate) => match listener.rules.principal(certificate.as_deref()) {
            Ok(principal) => {
                info.principal = principal;
                return true;
            }
            Err(error) => error.to_string(),
        },
        Err(error) if TlsFailure::find_in(&error).is_some() => error.to_string(),
        // Health checks connect and leave.
        Err(_) => return false,
    };
    log::closed(node, info, &CloseReason::Unauthenticated(refusal));
    false
}
