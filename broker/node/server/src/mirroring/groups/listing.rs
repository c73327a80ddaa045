//! Lists the source's groups. Only its coordinator lists a group, so a group without a coordinator is missing.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{DescribeGroupsRequest, FindCoordinatorRequest, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;
use milena_mirror::api::Comparison;
use milena_mirror::offsets::GROUPS_MAX;
use milena_mirror::offsets::requests::Coordinators;

use super::RoundErrors;
use crate::coordinators::OFFSETS_TOPIC;
use crate::mirroring::Link;

/// Maximum brokers of the source that are asked at the same time.
pub(super) const BROKERS_AT_ONCE: usize = 16;
/// Maximum memory for the names of one round, and for its offsets.
pub(super) const BYTES_MAX: usize = 256 << 20;
pub(super) const TOO_MANY: &str =
    "the source has too many groups or offsets to mirror. Exclude some groups with mirror.groups.exclude";
/// The last version of FindCoordinator that names one group.
const SINGLE_KEY: i16 = 3;

/// A group of the source.
pub(super) struct Listed {
    pub(super) name: Arc<str>,
    pub(super) is_share_group: bool,
    pub(super) coordinator: i32,
}

/// Returns the groups that the mirror copies, and whether the list is complete. Unless an error is recorded, no
/// existing group of `known` is missing.
pub(super) async fn list(link: &Link, known: &[Arc<str>], errors: &RoundErrors) -> (Vec<Listed>, Comparison) {
    let mut listed = Vec::new();
    let outcome = list_into(&mut listed, link, known, errors).await;
    let is_hidden = outcome.inspect_err(|reason| errors.of_all(reason)).unwrap_or(true);
    let doubt = errors.first().or_else(|| is_hidden.then(|| Coordinators::HIDDEN.to_owned()));
    (listed, doubt.map_or(Comparison::Equal, Comparison::NotSeen))
}

/// Returns whether the source hides its coordinators.
async fn list_into(
    listed: &mut Vec<Listed>,
    link: &Link,
    known: &[Arc<str>],
    errors: &RoundErrors,
) -> Result<bool, String> {
    let describe = async || link.source.metadata(Some(&[OFFSETS_TOPIC])).await.map_err(|error| error.to_string());
    let before = describe().await?;
    let (mut bytes, mut has_registry) = (0, false);
    for some in before.brokers.chunks(BROKERS_AT_ONCE) {
        let mut calls = Vec::with_capacity(some.len());
        for broker in some {
            calls.push(list_at(link, broker.node_id.0));
        }
        for response in join_all(calls).await {
            let (groups, is_writing) = response.inspect_err(|reason| errors.of_all(reason)).unwrap_or_default();
            has_registry |= is_writing;
            for group in groups {
                bytes += group.name.len();
                if listed.len() == GROUPS_MAX || bytes > BYTES_MAX {
                    return Err(TOO_MANY.to_owned());
                }
                listed.push(group);
            }
        }
    }
    *link.groups.registry.lock() = has_registry.then(|| link.node.config.schema_group().to_owned());

    match Coordinators::of(&before) {
        Coordinators::Lacking(index) => Err(format!(
            "{OFFSETS_TOPIC}-{index} has no leader at the source, so the groups stored in that partition are not \
                 listed"
        )),
        Coordinators::Hidden => {
            let listed: BTreeSet<&str> = listed.iter().map(|group| &*group.name).collect();
            for name in known.iter().filter(|name| !listed.contains(&***name)) {
                check_coordinator(link, name).await?;
            }
            Ok(true)
        }
        all if all == Coordinators::of(&describe().await?) => Ok(false),
        Coordinators::All(_) => {
            Err("a group coordinator of the source moved while the groups were being listed".to_owned())
        }
    }
}

/// The groups of one broker, and whether a registry in one of them writes to a mirrored topic.
async fn list_at(link: &Link, coordinator: i32) -> Result<(Vec<Listed>, bool), String> {
    let response = link.source.call(Some(coordinator), |_| ListGroupsRequest::default()).await;
    let response = response.map_err(|error| error.to_string())?;
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(format!("broker {coordinator} of the source failed to list its groups: {error}"));
    }

    let config = &link.node.config;
    let has_schemas = link.node.image().topics.by_name(config.schema_topic()).is_some();
    let is_writing =
        match response.groups.iter().find(|group| has_schemas && group.group_id.as_str() == config.schema_group()) {
            Some(group) => has_members(link, coordinator, group).await?,
            None => false,
        };
    let groups = response.groups.iter().filter(|group| link.settings.copies_group(group.group_id.as_str()));
    let listed = groups.map(|group| {
        let is_share_group = group.group_type.eq_ignore_ascii_case("share");
        Listed { name: Arc::from(group.group_id.as_str()), is_share_group, coordinator }
    });
    Ok((listed.take(GROUPS_MAX + 1).collect(), is_writing))
}

/// Before Kafka 2.6, the list has no states. A group that the source then refuses to describe counts as running.
async fn has_members(link: &Link, coordinator: i32, group: &ListedGroup) -> Result<bool, String> {
    if !group.group_state.is_empty() {
        return Ok(!["Empty", "Dead"].contains(&group.group_state.as_str()));
    }
    let request = DescribeGroupsRequest::default().with_groups(vec![group.group_id.clone()]);
    let response = link.source.call(Some(coordinator), move |_| request).await.map_err(|error| error.to_string())?;
    Ok(response.groups.first().is_none_or(|it| it.error_code != 0 || !it.members.is_empty()))
}

/// Fails if a group that no broker lists has no coordinator. Otherwise it is deleted, or hidden from the mirror's user.
async fn check_coordinator(link: &Link, group: &str) -> Result<(), String> {
    let request = FindCoordinatorRequest::default().with_key(StrBytes::from_string(group.to_owned()));
    let response =
        link.source.call_up_to(None, SINGLE_KEY, move |_| request).await.map_err(|error| error.to_string())?;
    match ResponseError::try_from_code(response.error_code) {
        None | Some(ResponseError::GroupAuthorizationFailed) => Ok(()),
        Some(error) => Err(format!("a group has no coordinator at the source: {error}")),
    }
}
