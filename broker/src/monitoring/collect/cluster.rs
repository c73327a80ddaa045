//! Collects the metrics of the metadata quorum and of the controller.

use std::sync::atomic::Ordering::Relaxed;

use milena_metadata::PartitionRegistration;
use milena_metadata::image::MetadataImage;
use milena_metrics::Value;
use milena_metrics::table::{self, Metric};
use milena_server::node::Node;

use super::Out;
use crate::monitoring::health::is_active_controller;
use crate::monitoring::ports::{Detail, Partitions};
use crate::monitoring::sampler::Sampled;

/// A per-partition metric, with the lowest level of `metrics.partitions` that includes it.
type OfPartition = (Partitions, &'static Metric, fn(&PartitionRegistration) -> i64);

static OF_PARTITIONS: [OfPartition; 5] = [
    (Partitions::Dashboard, &table::PARTITION_REPLICAS, |it| it.replicas.len() as i64),
    (Partitions::Dashboard, &table::PARTITION_IN_SYNC, |it| it.isr.len() as i64),
    (Partitions::Dashboard, &table::PARTITION_PREFERRED, |it| it.has_preferred_leader().into()),
    (Partitions::Dashboard, &table::PARTITION_UNDER_REPLICATED, |it| is_under_replicated(it).into()),
    (Partitions::All, &table::PARTITION_LEADER, |it| it.leader.into()),
];

/// Returns whether a partition is under-replicated. As in Kafka, replicas that a reassignment is adding do not count.
pub(super) fn is_under_replicated(partition: &PartitionRegistration) -> bool {
    partition.isr.len() + partition.adding_replicas.len() < partition.replicas.len()
}

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node, sampled: &Sampled, detail: Detail) {
    let is_active = write_quorum(out, node, sampled);
    if !node.config.process_roles.controller {
        return;
    }

    let image = node.controller.image();
    let partitions = || image.topics.iter().flat_map(|topic| topic.partitions.values());
    out.put(&table::ACTIVE_CONTROLLER, &[], is_active);
    out.put(&table::OFFLINE_PARTITIONS, &[], partitions().filter(|it| !it.has_leader()).count());
    out.put(&table::IMBALANCED_PARTITIONS, &[], partitions().filter(|it| !it.has_preferred_leader()).count());
    out.put(&table::GLOBAL_TOPICS, &[], image.topics.len());
    out.put(&table::GLOBAL_PARTITIONS, &[], partitions().count());
    out.put(&table::ACTIVE_BROKERS, &[], image.brokers.alive().count());
    out.put(&table::FENCED_BROKERS, &[], image.brokers.len() - image.brokers.alive().count());
    out.put(&table::UNCLEAN_ELECTIONS, &[], node.counters.unclean_elections.rates());
    if is_active && detail.has_exporter {
        write_as_exporter(out, &image, detail.partitions);
    }
}

/// Writes the metrics of the quorum, and returns whether this node is the active controller.
fn write_quorum(out: &mut Out<'_, '_>, node: &Node, sampled: &Sampled) -> bool {
    let (quorum, statistics) = (node.controller.quorum(), node.controller.statistics());
    let is_active = is_active_controller(node, &quorum);
    let leader = quorum.leader.map(|leader| leader.id).filter(|id| *id != node.id || is_active).unwrap_or(-1);
    let state = match quorum.voters.iter().find(|voter| voter.node.id == node.id) {
        _ if is_active => "leader",
        None => "observer",
        Some(_) if leader < 0 => "unattached",
        Some(_) => "follower",
    };
    let own = quorum.voters.iter().chain(&quorum.observers).find(|member| member.node.id == node.id);
    let [commits, micros] = [&sampled.commits, &sampled.commit_micros].map(|meter| meter.rates().averages[0]);

    out.put(&table::RAFT_STATE, &[], Value::Text(state));
    out.put(&table::RAFT_LEADER, &[], leader);
    out.put(&table::RAFT_VOTE, &[], node.controller.vote().unwrap_or(-1));
    out.put(&table::RAFT_EPOCH, &[], quorum.leader_epoch);
    out.put(&table::RAFT_HIGH_WATERMARK, &[], quorum.high_watermark);
    out.put(&table::RAFT_LOG_END, &[], own.map_or(0, |own| own.log_end_offset).max(quorum.high_watermark));
    out.put(&table::RAFT_APPEND_RATE, &[], sampled.appended.rates().averages[0]);
    out.put(&table::RAFT_FETCH_RATE, &[], sampled.fetched.rates().averages[0]);
    out.put(&table::RAFT_COMMIT_LATENCY, &[], if commits > 0.0 { micros / commits / 1e3 } else { 0.0 });
    out.put(&table::RAFT_REQUESTS, &[], statistics.requests.load(Relaxed));
    out.put(&table::RAFT_BYTES_OUT, &[], statistics.outgoing_bytes.load(Relaxed));
    out.put(&table::RAFT_RESPONSES, &[], statistics.responses.load(Relaxed));
    out.put(&table::RAFT_BYTES_IN, &[], statistics.incoming_bytes.load(Relaxed));
    is_active
}

fn write_as_exporter(out: &mut Out<'_, '_>, image: &MetadataImage, detail: Partitions) {
    out.put(&table::BROKERS, &[], image.brokers.alive().count());
    for (id, end_point) in image.brokers.alive().filter_map(|broker| Some((broker.id, broker.end_points.first()?))) {
        out.put(&table::BROKER_INFO, &[&id.to_string(), &format!("{}:{}", end_point.host, end_point.port)], 1);
    }
    for topic in image.topics.iter() {
        out.put(&table::TOPIC_PARTITIONS, &[&topic.name], topic.partitions.len());
    }

    for (_, metric, value) in OF_PARTITIONS.iter().filter(|(from, ..)| *from <= detail) {
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                out.put(metric, &[&topic.name, &index.to_string()], value(partition));
            }
        }
    }
}
