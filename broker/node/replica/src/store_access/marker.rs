//! Marker objects that let a broker distinguish the cluster's store from an empty mount point or another bucket.
//!
//! ```text
//! store        some upload of this cluster has begun here; release 0.6.0 knows only this one
//! store-<id>   the store's identity; the metadata names the one that came with the first commit
//! ```
//!
//! The id is in the name, so brokers that mark a shared store at the same moment overwrite nothing. The content does not matter.
//!
//! The controller rejects uploads with another id as long as any partition has a manifest, even an empty one. The
//! leader checks that the marker exists before and after each upload.

use bytes::Bytes;
use milena_metadata::image::MetadataImage;
use milena_metrics::activity::StoreState;
use milena_object_store::{Failure, StoreError};
use milena_protocol::kafka_uuid;
use uuid::Uuid;

use super::{Remote, Request};

impl Remote {
    /// Checks that this is the store of the cluster's tiers.
    pub(crate) async fn check_marker(&self, image: &MetadataImage) -> Result<(), StoreError> {
        let outcome = match self.has_marker(image.store_id()).await? {
            true if self.health.lock().state != StoreState::NoBucket => return Ok(()),
            true => Ok(()),
            false => Err(Failure::NoBucket.because(format_args!(
                "the marker object {} is missing: the object store is not mounted, or is not the one that has this \
                 cluster's records",
                self.marker(image.store_id())
            ))),
        };
        self.health.lock().note(outcome.as_ref().err(), Request::Write, self.clock.now());
        outcome
    }

    /// Returns the store id for a commit. The store is given an id if the metadata has none, or if the cluster has no
    /// manifest and the store lacks the marker.
    pub(crate) async fn identify(&self, image: &MetadataImage) -> Result<Uuid, StoreError> {
        let has_manifests = image.tiers.has_manifests();
        if has_manifests {
            self.check_marker(image).await?;
        }
        match image.store_id() {
            Some(id) if has_manifests || self.has_marker(Some(id)).await? => Ok(id),
            _ => {
                self.mark(None).await?;
                self.mark(Some(self.offered_id)).await.map(|()| self.offered_id)
            }
        }
    }

    pub(crate) async fn has_marker(&self, id: Option<Uuid>) -> Result<bool, StoreError> {
        match self.call(Request::Probe, self.store.get(self.marker(id), 1 << 10)).await {
            Err(error) if error.kind == Failure::NotFound => Ok(false),
            outcome => outcome.map(|_| true),
        }
    }

    async fn mark(&self, id: Option<Uuid>) -> Result<(), StoreError> {
        if self.has_marker(id).await? {
            return Ok(());
        }
        let text = Bytes::from_static(b"Milena writes segments only to a store that has this object.\n");
        let outcome = self.call(Request::Probe, self.store.put(self.marker(id), text)).await;
        self.health.lock().note(outcome.as_ref().err(), Request::Write, self.clock.now());
        outcome
    }

    fn marker(&self, id: Option<Uuid>) -> String {
        format!("{}store{}", self.root, id.map(|id| format!("-{}", kafka_uuid::encode(id))).unwrap_or_default())
    }
}
