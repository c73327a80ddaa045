//! Chooses the requests for a group by its kind.

use std::collections::BTreeMap;

use kafka_protocol::messages::list_groups_response::ListedGroup;

use crate::{
    client::{Client, Error, TopicPartition},
    groups::{self, Group},
    share_groups, streams_groups,
};

/// The kinds of groups that have requests and a tool of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    /// A group of the classic protocol or of KIP-848.
    Consumer,
    /// A share group (KIP-932).
    Share,
    /// A streams group (KIP-1071).
    Streams,
}

impl GroupKind {
    /// The kind of a listed group.
    pub fn of(group: &ListedGroup) -> Self {
        let is_named = |kind: &Self| group.group_type.eq_ignore_ascii_case(kind.name());
        [Self::Share, Self::Streams].into_iter().find(is_named).unwrap_or(Self::Consumer)
    }

    /// The word before "group" in messages, and in the name of the tool.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }

    /// Describes a group of this kind.
    pub async fn describe(self, client: &mut Client, id: &str) -> Result<Group, Error> {
        match self {
            Self::Consumer => groups::describe(client, id).await,
            Self::Share => share_groups::describe(client, id).await,
            Self::Streams => Ok(streams_groups::describe(client, id).await?.to_group()),
        }
    }

    /// Sets the offsets at which a group without members resumes.
    pub async fn set_offsets(
        self,
        client: &mut Client,
        id: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), Error> {
        match self {
            Self::Consumer | Self::Streams => groups::commit(client, id, offsets).await,
            Self::Share => share_groups::set_start_offsets(client, id, offsets).await,
        }
    }
}
