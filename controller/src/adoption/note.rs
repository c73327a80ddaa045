//! The status notes that the nodes exchange during a migration, and the metadata that they choose.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use milena_metadata::{
    MetadataImage,
    record::{decode_all, encode_all},
};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{
    endpoints::Endpoints,
    node::NodeId,
    peers::fields::{get_bytes, get_uuid, put_bytes},
};

/// The direction of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    /// From Apache Kafka to Milena.
    Adoption,
    /// From Milena to Apache Kafka.
    Release,
}

/// Describes one node's copy of the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataCopy {
    /// The epoch of its last entry.
    pub epoch: i32,
    /// The end of the copy; 0 if it has no entry.
    pub end: i64,
    /// Whether this disk may vote. Only such a copy is sure to have all that it acknowledged.
    pub votes: bool,
    /// The voters. Those of a static quorum may lack directory ids and endpoints.
    pub voters: BTreeMap<NodeId, Endpoints>,
    /// Whether the log names the voters (`kraft.version` 1).
    pub is_dynamic: bool,
    /// Whether a change of the voters is in progress. A majority of them proves nothing then.
    pub is_changing: bool,
    /// The brokers that must take part.
    pub brokers: BTreeSet<i32>,
}

impl MetadataCopy {
    pub(super) fn voter_ids(&self) -> BTreeSet<i32> {
        self.voters.keys().map(|voter| voter.id).collect()
    }

    /// Whether a node is among the voters with this disk.
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.voters.keys().any(|voter| *voter == node || (voter.id == node.id && voter.directory_id.is_nil()))
    }
}

/// Facts about a node's disks that the chosen node needs.
pub type Facts = BTreeMap<String, String>;

/// Identifies a [`Choice`].
pub(super) type Digest = u128;

/// The progress of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) direction: Direction,
    pub(super) node: NodeId,
    pub(super) copy: Option<MetadataCopy>,
    pub(super) facts: Facts,
    /// The choice that this process has checked: the id of the node that proposed it, and its digest.
    pub(super) checked: Option<(i32, Digest)>,
    /// The choice that is on this node's disk, protected by the guard.
    pub(super) marked: Option<Digest>,
    /// Whether the node has finished. Without a mark it has nothing to move, and agrees to any choice.
    pub(super) is_done: bool,
}

impl Note {
    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a note has only texts and numbers").into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

/// The metadata that the nodes choose for a migration.
#[derive(Debug, Clone)]
pub struct Choice {
    /// The copy that it comes from.
    pub copy: MetadataCopy,
    pub image: MetadataImage,
    pub(super) digest: Digest,
    bytes: Bytes,
}

impl Choice {
    /// Equal arguments give equal bytes.
    pub fn new(copy: MetadataCopy, image: MetadataImage) -> Self {
        let head = serde_json::to_vec(&(&copy, image.offset, image.epoch)).expect("it has only texts and numbers");
        let mut body = BytesMut::new();
        put_bytes(&mut body, &head);
        body.put_slice(&encode_all(&image.records()));

        let digest = digest_of(&body);
        Self { copy, image, digest, bytes: [&digest.to_be_bytes()[..], &body].concat().into() }
    }

    /// The digest, the copy as JSON, and the records.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Decodes the output of [`Choice::bytes`]; `None` if it is corrupt.
    pub fn decode(bytes: Bytes) -> Option<Self> {
        let mut body = bytes.clone();
        let digest = get_uuid(&mut body)?.as_u128();
        (digest == digest_of(&body)).then_some(())?;

        let (copy, offset, epoch) = serde_json::from_slice(&get_bytes(&mut body)?).ok()?;
        let mut image = MetadataImage { offset, epoch, ..MetadataImage::empty() };
        let makes_sense = decode_all(&body).ok()?.iter().all(|record| image.try_replay(record));
        makes_sense.then_some(Self { copy, image, digest, bytes })
    }
}

fn digest_of(bytes: &[u8]) -> Digest {
    Digest::from_be_bytes(*digest(&SHA256, bytes).as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
pub(super) mod tests {
    use milena_metadata::decide::bootstrap_records;

    use super::*;

    /// The copy of a voter in a static quorum of the nodes 1 to 3.
    pub(in crate::adoption) fn copy(epoch: i32, end: i64) -> MetadataCopy {
        let voters = (1..=3).map(|id| (NodeId::from(id), Endpoints::default())).collect();
        MetadataCopy { epoch, end, votes: true, voters, is_dynamic: false, is_changing: false, brokers: [].into() }
    }

    #[test]
    fn a_choice_is_read_whole_or_not_at_all() {
        let choice = Choice::new(copy(3, 9), MetadataImage::from_records(&bootstrap_records(&[].into()), 8, 3));
        let read = Choice::decode(choice.bytes().clone()).unwrap();
        assert_eq!((&read.copy, &read.image, read.digest), (&choice.copy, &choice.image, choice.digest));

        for position in 0..choice.bytes().len() {
            let mut corrupt = choice.bytes().to_vec();
            corrupt[position] ^= 1;
            assert!(Choice::decode(corrupt.into()).is_none());
            assert!(Choice::decode(choice.bytes().slice(..position)).is_none());
        }
    }
}
