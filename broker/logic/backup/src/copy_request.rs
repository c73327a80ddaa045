//! Requests for a whole copy of some topics, which `run --copy-again` makes.
//!
//! Another backup may write to the store at the same time, and its next point would name the old chains again. So a
//! request is part of the points that its command writes, and every backup follows each request once.
//!
//! A request covers all partitions of a topic, because they share chunks.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::manifest::Manifest;
use crate::partition::Partition;

/// Asks every backup to save these topics again from their log starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRequest {
    /// A random number.
    pub id: u32,
    pub topics: BTreeSet<String>,
}

/// Ends the chains of the topics in the requests that the manifest has not followed yet. Call it between points, with
/// all requests in the store.
pub fn follow<'a>(manifest: &mut Manifest, requests: impl IntoIterator<Item = &'a CopyRequest>) {
    let followed = std::mem::take(&mut manifest.copy_requests);
    for request in requests {
        if manifest.copy_requests.insert(request.id) && !followed.contains(&request.id) {
            let topics = manifest.topics.iter_mut().filter(|(name, _)| request.topics.contains(*name));
            topics.flat_map(|(_, topic)| &mut topic.partitions).for_each(Partition::copy_again);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Topic;
    use crate::object::{pack, unpack};

    /// Follows the requests, and begins a point in a new process. Returns the topic of each replaced chain.
    fn replaced(manifest: &mut Manifest, requests: &[&CopyRequest]) -> Vec<String> {
        follow(manifest, requests.iter().copied());
        *manifest = unpack(&pack(&*manifest)).unwrap();

        let mut names = Vec::new();
        for (name, topic) in &mut manifest.topics {
            let cleanup = topic.cleanup();
            for partition in &mut topic.partitions {
                partition.begin_point(0);
                names.extend(partition.on_log_start(0, cleanup, 0, 1).map(|_| name.clone()));
            }
        }
        names
    }

    #[test]
    fn each_request_replaces_all_chains_of_its_topics_once() {
        let topic = Topic { partitions: vec![Partition::default(); 2], ..Topic::default() };
        let topics = ["a", "b"].map(|name| (name.to_owned(), topic.clone())).into();
        let mut manifest = Manifest { topics, ..Manifest::default() };
        assert!(replaced(&mut manifest, &[]).is_empty());

        let [first, second] =
            [(1, "a"), (2, "b")].map(|(id, name)| CopyRequest { id, topics: [name.to_owned()].into() });
        assert_eq!(replaced(&mut manifest, &[&first, &first]), ["a", "a"]);
        assert_eq!(replaced(&mut manifest, &[&first, &second]), ["b", "b"]);
        assert!(replaced(&mut manifest, &[&second]).is_empty());
        assert_eq!(manifest.copy_requests, BTreeSet::from([2]), "a pruned request is forgotten");
    }
}
