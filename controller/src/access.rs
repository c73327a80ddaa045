//! The security of the controller's listener.

use std::sync::Arc;

use milena_metadata::{MetadataImage, authorizer::Authorizer};
use milena_net::listener::HandedOver;
use milena_sasl::Server;
use milena_tls::{PrincipalRules, Tls};
use tokio::sync::mpsc;

/// The security of one listener, and where its clients go. The default is PLAINTEXT without an authorizer.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// For SSL and SASL_SSL.
    pub tls: Option<(Arc<Tls>, Arc<PrincipalRules>)>,
    /// For SASL_PLAINTEXT and SASL_SSL.
    pub sasl: Option<Arc<Server>>,
    /// What `storage format` has prepared. Its SCRAM users count until there is metadata.
    pub formatted: Arc<MetadataImage>,
    /// With one, a node needs CLUSTER_ACTION.
    pub authorizer: Option<Arc<Authorizer>>,
    /// Takes the connections of Kafka's clients. They are closed without it, or while it is full.
    pub clients: Option<mpsc::Sender<HandedOver>>,
}
