//! What each node shows of the topics that were created.

use std::{collections::BTreeMap, ops::Range};

use kafka_protocol::messages::{MetadataResponse, metadata_response::MetadataResponseTopic};
use uuid::Uuid;

use crate::Outcome;

/// Ids by name.
pub(super) type Topics = BTreeMap<String, Uuid>;

pub(super) fn shown_by(response: &MetadataResponse) -> Outcome<Topics> {
    let row = |topic: &MetadataResponseTopic| {
        Ok((topic.name.as_ref().ok_or("a topic has no name")?.to_string(), topic.topic_id))
    };
    response.topics.iter().map(row).collect()
}

/// The topics that the client created with these numbers.
pub(super) fn names(created: Range<u64>) -> impl Iterator<Item = String> {
    created.map(|number| format!("created-{number}"))
}

/// Every node must show these topics, with the same ids.
pub(super) fn check(created: Range<u64>, nodes: &[Topics]) -> Outcome {
    for name in names(created) {
        let ids: Vec<Option<&Uuid>> = nodes.iter().map(|topics| topics.get(&name)).collect();
        if ids[0].is_none() || ids.iter().any(|id| *id != ids[0]) {
            return Err(format!("{name} was created, and the nodes show {ids:?}").into());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(names: &[&str], id: u128) -> Topics {
        names.iter().map(|&name| (name.to_owned(), Uuid::from_u128(id))).collect()
    }

    #[test]
    fn a_created_topic_must_be_on_every_node() {
        let (both, one) = (topics(&["created-0", "created-1"], 7), topics(&["created-0"], 7));
        assert!(check(0..2, &[both.clone(), both.clone()]).is_ok());
        assert!(check(0..2, &[both, one]).is_err());
    }

    #[test]
    fn a_topic_has_one_id() {
        assert!(check(0..1, &[topics(&["created-0"], 7), topics(&["created-0"], 8)]).is_err());
    }
}
