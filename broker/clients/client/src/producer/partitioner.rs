//! Chooses the partition of a record. A key gives the same partition as with Kafka's Java producer.

use crate::client::Leader;

/// How records are spread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Partitioning {
    /// By the hash of the key; records without a key as `Sticky`.
    ByKey,
    /// One batch for each partition in turn (KIP-794).
    Sticky,
    /// One record for each partition in turn.
    RoundRobin,
}

#[derive(Debug)]
pub(super) struct Partitioner {
    partitioning: Partitioning,
    batch_bytes: usize,
    current: usize,
    /// Bytes assigned to the current partition since it was chosen.
    bytes: usize,
}

impl Partitioner {
    pub(super) fn new(partitioning: Partitioning, batch_bytes: usize, first: usize) -> Self {
        Self { partitioning, batch_bytes, current: first, bytes: 0 }
    }

    /// Returns an index into `leaders`, which must not be empty. Prefers partitions with a leader, unless the key
    /// decides.
    pub(super) fn choose(&mut self, key: Option<&[u8]>, bytes: usize, leaders: &[Option<Leader>]) -> usize {
        if let Some(key) = key.filter(|_| self.partitioning == Partitioning::ByKey) {
            return partition_of(key, leaders.len());
        }
        self.bytes += bytes;
        if self.partitioning == Partitioning::RoundRobin || self.bytes > self.batch_bytes {
            (self.current, self.bytes) = (self.current + 1, bytes);
        }
        let mut in_turn = (0..leaders.len()).map(|step| (self.current + step) % leaders.len());
        self.current = in_turn.find(|index| leaders[*index].is_some()).unwrap_or_default();
        self.current
    }
}

/// The partition that Kafka's Java producer chooses for a key. `partitions` must not be 0.
pub fn partition_of(key: &[u8], partitions: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % partitions
}

/// MurmurHash2 with Kafka's seed.
fn murmur2(bytes: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let (words, tail) = bytes.as_chunks();
    let mut hash = words.iter().fold(0x9747_b28c ^ bytes.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash.wrapping_mul(FACTOR) ^ (word ^ (word >> 24)).wrapping_mul(FACTOR)
    });
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rfold(0, |word, byte| (word << 8) | u32::from(*byte))).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_a_key_fill_a_batch_and_avoid_partitions_without_a_leader() {
        let led = Some(Leader { node: 1, epoch: 0 });
        let mut partitioner = Partitioner::new(Partitioning::ByKey, 100, 0);
        assert_eq!([(); 5].map(|()| partitioner.choose(None, 50, &[led, None, led])), [0, 0, 2, 2, 0]);
    }
}
