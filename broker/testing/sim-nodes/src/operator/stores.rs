//! A store that lacks an object, and nodes that have another store than the rest.

use std::time::Duration;

use milena_metadata::ConfigResourceType;
use milena_metadata::image::REMOVAL_PAUSED;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use super::Operator;
use crate::checks::stored;
use crate::cluster::LOOK_AGAIN;
use crate::configs::alter_resource;
use crate::trouble::{Lasting, Trouble};
use crate::world::Kind;
use crate::{store, tiering};

const UNNOTICED_MAX: Duration = Duration::from_secs(25);

impl Operator {
    /// Each node has a store of its own from its first start.
    pub(super) async fn begin_without_shared_store(&self) {
        let _accidents = self.concern_all();
        self.all().into_iter().for_each(store::separate);
        self.share_store().await;
    }

    pub(super) async fn spoil_store(&mut self, id: i32) {
        if !self.cluster.world.has(Kind::Tiering) {
            return;
        }
        let (_accidents, down) = (self.concern_all(), self.interrupt(id).await);
        if rand::random() {
            tracing::info!("OPERATOR gives node {id} another store");
            store::separate(id);
            drop(down);
            return self.share_store().await;
        }

        // One of each kind as often as the others: a tier has many segments and one manifest.
        let mut objects = tiering::objects_of_records();
        objects.reverse();
        objects.truncate(if rand::random() { 3 } else { objects.len() });
        let Some((.., name)) = objects.choose(&mut rand::rng()) else { return };
        tracing::info!("STORE loses {name}");
        store::lose(name);
        drop(down);
        self.pause(UNNOTICED_MAX).await;
        store::put_back();
        self.allow_removal().await;
    }

    /// Ends the pause that a restore or a rebuilt manifest has begun.
    pub(super) async fn allow_removal(&mut self) {
        while self.cluster.image().is_none_or(|image| image.is_removal_paused()) {
            let broker = rand::random_range(1..=self.cluster.world.brokers);
            alter_resource(&mut self.client, broker, (ConfigResourceType::Broker, ""), &[REMOVAL_PAUSED], None).await;
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn share_store(&self) {
        self.pause(UNNOTICED_MAX).await;
        let _down = self.take_down(&self.all()).await;
        stored::check(&self.cluster);
        store::unite();
    }

    pub(super) fn concern_all(&self) -> Vec<Lasting> {
        self.all().into_iter().map(|id| Trouble::Accident(id).begin()).collect()
    }
}
