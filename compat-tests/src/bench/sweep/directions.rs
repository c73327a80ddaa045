//! The directions in which a load grows.

use milena_protocol::Codec;

use super::{
    coordinators,
    link::Security,
    meter::Load,
    records,
    site::{Shape, Site},
};
use crate::Outcome;

/// One row of the table.
pub(super) struct Direction {
    pub(super) name: String,
    /// The smallest of the three sizes.
    pub(super) size: usize,
    /// What the CPU time is divided by.
    pub(super) unit: &'static str,
    pub(super) shape: Shape,
    pub(super) work: Work,
}

/// A kind of load.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Connections(Security),
    Producers,
    ProducersWithShrunkIsr,
    Consumers,
    ProducePartitions,
    FetchPartitions,
    Validation(Codec),
    Recompression(Codec),
    Compaction(Codec),
    Search(Codec),
    ShareConsumers,
    Transactions,
    ClassicMembers,
    ConsumerMembers,
    Commits,
    Groups,
}

impl Work {
    /// Creates the topics, groups and connections of a load of this size, and adds its clients to `load`.
    pub(super) async fn set_up(self, site: &Site, size: usize, load: &mut Load) -> Outcome {
        match self {
            Self::Connections(security) => records::connections(site, size, load, security).await,
            Self::Producers => records::producers(site, size, load).await,
            Self::ProducersWithShrunkIsr => records::producers_with_shrunk_isr(site, size, load).await,
            Self::Consumers => records::consumers(site, size, load).await,
            Self::ProducePartitions => records::produce_partitions(site, size, load).await,
            Self::FetchPartitions => records::fetch_partitions(site, size, load).await,
            Self::Validation(codec) => records::batches(site, size, load, codec, "producer").await,
            Self::Recompression(codec) => records::batches(site, size, load, Codec::None, codec.name()).await,
            Self::Compaction(codec) => records::compaction(site, size, load, codec).await,
            Self::Search(codec) => records::search(site, size, load, codec).await,
            Self::ShareConsumers => coordinators::share_consumers(site, size, load).await,
            Self::Transactions => coordinators::transactions(site, size, load).await,
            Self::ClassicMembers => coordinators::classic_members(site, size, load).await,
            Self::ConsumerMembers => coordinators::consumer_members(site, size, load).await,
            Self::Commits => coordinators::commits(site, size, load).await,
            Self::Groups => coordinators::groups(site, size, load).await,
        }
    }
}

/// Directions with the same nodes are adjacent, so that one Kafka serves them. Those that add much state come last.
fn all() -> Vec<Direction> {
    let on = |shape, name: &str, size, unit, work| Direction { name: name.to_owned(), size, unit, shape, work };
    let one = |name: &str, size, unit, work| on(Shape::OneNode, name, size, unit, work);
    let each_codec = |name: &str, codecs: &[Codec], work: fn(Codec) -> Work| -> Vec<_> {
        codecs.iter().map(|codec| one(&format!("{name}/{}", codec.name()), 9, "MB", work(*codec))).collect()
    };

    let mut all = vec![
        one("producers", 30, "request", Work::Producers),
        one("consumers", 10, "fetch", Work::Consumers),
        one("connections/plain", 50, "connection", Work::Connections(Security::Plain)),
        one("connections/tls", 20, "connection", Work::Connections(Security::Tls)),
    ];
    all.extend(each_codec("validation", &Codec::ALL, Work::Validation));
    all.extend(each_codec("recompression", &Codec::ALL[1..], Work::Recompression));
    all.extend(each_codec("compaction", &Codec::ALL, Work::Compaction));
    all.extend(each_codec("search", &Codec::ALL, Work::Search));
    all.extend([
        one("share-consumers", 3, "record", Work::ShareConsumers),
        one("transactions", 30, "transaction", Work::Transactions),
        one("partitions/produce", 10, "partition", Work::ProducePartitions),
        one("partitions/fetch", 10, "partition", Work::FetchPartitions),
        one("members/classic", 10, "member", Work::ClassicMembers),
        one("members/consumer", 10, "heartbeat", Work::ConsumerMembers),
        one("groups", 50, "request", Work::Groups),
        one("commits", 10, "partition", Work::Commits),
        on(Shape::ThreeNodes, "replicas/three", 30, "request", Work::Producers),
        on(Shape::ThreeNodes, "replicas/shrunk", 30, "request", Work::ProducersWithShrunkIsr),
        on(Shape::ThreeNodes, "keyed/2-cores", 2, "partition", Work::ProducePartitions),
        on(Shape::ThreeNodesWith32Cores, "keyed/32-cores", 2, "partition", Work::ProducePartitions),
    ]);
    all
}

/// The directions that `--only` selects.
pub(super) fn named(only: &[String]) -> Outcome<Vec<Direction>> {
    let selects = |word: &String, it: &Direction| it.name == *word || it.name.split('/').next() == Some(word);
    let mut all = all();
    if let Some(word) = only.iter().find(|word| !all.iter().any(|it| selects(word, it))) {
        let names: Vec<_> = all.into_iter().map(|it| it.name).collect();
        return Err(format!("no direction {word}; there are {}", names.join(", ")).into());
    }
    all.retain(|it| only.is_empty() || only.iter().any(|word| selects(word, it)));
    Ok(all)
}
