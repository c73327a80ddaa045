//! A pool of idle connections. It has as many for a node as there were concurrent requests.

use std::{borrow::Borrow, collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::{
    Peers,
    link::{Link, LinkError},
    message::{Request, Response},
};
use crate::node::NodeId;

/// Maximum unused connections to one node.
pub(crate) const IDLE_MAX: usize = 32;

/// Connections of this node to others.
#[derive(Debug)]
pub(crate) struct Pool {
    peers: Arc<Peers>,
    idle: Mutex<BTreeMap<NodeId, Vec<Link>>>,
}

impl Pool {
    pub(crate) fn new(peers: Arc<Peers>) -> Self {
        Self { peers, idle: Mutex::default() }
    }

    /// Sends a request to `to`, and waits for the response.
    pub(crate) async fn call(&self, to: NodeId, request: &Request, timeout: Duration) -> Result<Response, LinkError> {
        self.call_with(to, || request, timeout).await
    }

    /// As [`Pool::call`], but creates the request only when there is a connection.
    pub(crate) async fn call_with<R: Borrow<Request>>(
        &self,
        to: NodeId,
        request: impl FnOnce() -> R,
        timeout: Duration,
    ) -> Result<Response, LinkError> {
        let opening =
            async { if let Some(link) = self.take(to) { Ok(link) } else { Link::reach(&self.peers, to).await } };
        let opened = tokio::time::timeout(timeout, opening).await;
        let mut link = opened.map_err(|_| LinkError::NotSent("timed out".to_owned()))??;
        let response = link.call(request().borrow(), timeout).await?;
        let mut idle = self.idle.lock();
        let links = idle.entry(to).or_default();
        links.truncate(IDLE_MAX - 1);
        links.push(link);
        Ok(response)
    }

    fn take(&self, to: NodeId) -> Option<Link> {
        let mut idle = self.idle.lock();
        let links = idle.get_mut(&to)?;
        links.retain_mut(|link| link.is_usable(&self.peers));
        links.pop()
    }
}
