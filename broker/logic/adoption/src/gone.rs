//! Takes brokers that must not lead out of the ISRs. Pure.
//!
//! After a stop of the whole cluster each broker leaves its ISRs when it registers, and the last member leads. A broker that
//! never registers would be that last member.

use std::collections::BTreeSet;

use milena_metadata::{MetadataImage, Record};

use crate::OWN_FEATURES;

/// The image without `brokers` in any ISR that has another member. Their registrations count as Kafka's, so no election
/// waits for a report of their logs.
pub fn leave_out(image: &MetadataImage, brokers: &BTreeSet<i32>) -> MetadataImage {
    let mut records = image.records();
    for record in &mut records {
        match record {
            Record::RegisterBroker(broker) if brokers.contains(&broker.broker_id) => {
                broker.features.retain(|feature| !feature.name.starts_with(OWN_FEATURES));
            }
            Record::Partition(partition) => {
                let staying: Vec<i32> = partition.isr.iter().copied().filter(|id| !brokers.contains(id)).collect();
                let Some(first) = staying.first().filter(|_| staying != partition.isr) else { continue };
                if brokers.contains(&partition.leader) {
                    partition.leader = *first;
                    partition.leader_epoch = partition.leader_epoch.saturating_add(1);
                }
                partition.isr = staying;
                partition.partition_epoch = partition.partition_epoch.saturating_add(1);
            }
            _ => {}
        }
    }
    MetadataImage::from_records(&records, image.offset, image.epoch)
}
