//! The security of the controller's listener.

use std::sync::Arc;

use milena_metadata::{MetadataImage, authorizer::Authorizer};
use milena_net::listener::HandedOver;
use milena_sasl::Server;
use milena_tls::{PrincipalRules, Tls};
use tokio::sync::mpsc;

/// The security settings of one listener, and the receiver of its client connections. The default is PLAINTEXT without
/// an authorizer.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// For SSL and SASL_SSL.
    pub tls: Option<(Arc<Tls>, Arc<PrincipalRules>)>,
    /// For SASL_PLAINTEXT and SASL_SSL.
    pub sasl: Option<Arc<Server>>,
    /// The records from `storage format`. Their SCRAM users are valid until the node has metadata.
    pub formatted: Arc<MetadataImage>,
    /// With an authorizer, a node needs the CLUSTER_ACTION permission.
    pub authorizer: Option<Arc<Authorizer>>,
    /// Receives the connections of Kafka's clients. They are closed if there is no channel, or while it is full.
    pub clients: Option<mpsc::Sender<HandedOver>>,
}
