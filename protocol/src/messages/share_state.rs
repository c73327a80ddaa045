//! The state of a range of records in a share group, as the share coordinator stores it.

use kafka_protocol::messages::write_share_group_state_request as wire;

crate::flexible_structs! {
    pub struct StateBatch {
        first_offset: i64,
        last_offset: i64,
        delivery_state: i8,
        delivery_count: i16,
    }
}

impl From<wire::StateBatch> for StateBatch {
    fn from(batch: wire::StateBatch) -> Self {
        let wire::StateBatch { first_offset, last_offset, delivery_state, delivery_count, .. } = batch;
        Self { first_offset, last_offset, delivery_state, delivery_count }
    }
}

impl From<StateBatch> for wire::StateBatch {
    fn from(batch: StateBatch) -> Self {
        Self::default()
            .with_first_offset(batch.first_offset)
            .with_last_offset(batch.last_offset)
            .with_delivery_state(batch.delivery_state)
            .with_delivery_count(batch.delivery_count)
    }
}
