//! Copies the ACLs of the source, and learns its users. `milena_mirror::acls` says which ACLs are copied.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeUserScramCredentialsRequest;
use milena_metadata::MetadataImage;
use milena_metadata::acl::{self, Acl, GROUPS_APPLY_TAG};
use milena_metadata::decide::is_internal;
use milena_metadata::mirror::{MirrorChange, MirrorState, NEXT_BATCH, SourceTopic};
use milena_mirror::acls::{TargetCluster, adopted, decide, described};
use milena_mirror::api::Comparison;
use milena_mirror::topics::{Listed, LocalTopic};
use milena_protocol::errors;

use super::Link;
use super::admin::RoundReport;
use super::operations::submit;
use super::topics::{Topics, list};

const WITHOUT: &str = "to mirror without ACLs, set mirror.acl.include to an empty value";
/// Maximum refused ACLs that are reported.
const REFUSED_MAX: usize = 100;
/// The first version of DescribeAcls with tagged fields.
const FLEXIBLE: i16 = 2;
const USERS_MAX: usize = 100_000;

/// All topics of the source, by name.
type Listing = BTreeMap<String, Listed>;

/// The ACLs of the source.
#[derive(Default)]
struct SourceAcls {
    all: Vec<Acl>,
    /// Whether they apply to the groups in OAuth tokens there.
    apply_to_groups: bool,
}

/// Returns whether the `new` topics may be created: not if this cluster has an authorizer and their ACLs are unknown.
pub(super) async fn copy(link: &Link, new: &Topics<'_>, found: &mut RoundReport) -> Result<bool, String> {
    learn_scram_users(link, found).await;
    let is_running = link.node.image().mirrors.topics_of(&link.name).any(|(_, topic)| !has_ended(topic.state));
    if link.settings.acls.is_off() || (new.is_empty() && !is_running) {
        return Ok(true);
    }

    let source = match read(link).await? {
        Some(Err(reason)) => {
            found.acls = Some(Comparison::NotSeen(reason.clone()));
            Err(reason)
        }
        Some(Ok(acls)) if !acls.all.is_empty() || link.node.config.authorizer.is_some() => Ok(acls),
        Some(Ok(_)) | None => {
            found.acls = Some(Comparison::Equal);
            return Ok(true);
        }
    };
    if link.node.config.authorizer.is_none() {
        let danger = "the source cluster has an authorizer and this cluster has none, so every client can read the \
             mirrored topics";
        differs(found, format!("{danger}; {WITHOUT}"));
        return Ok(true);
    }
    // An ACL names no topic id. So the topics are listed afterwards: the source may have given a name to a new topic.
    let listing = list(link, None).await?;
    let wanted = match source.and_then(|source| wanted(link, &source, &listing, new, found)) {
        Ok(Some(wanted)) => wanted,
        Ok(None) => return Ok(true),
        Err(reason) => {
            differs(found, format!("no ACLs are copied: {reason}; {WITHOUT}"));
            return Ok(false);
        }
    };

    loop {
        let audit = super::audit(link, "MirrorAcls");
        let refused = submit(&link.node, &link.name, MirrorChange::Acls(wanted.clone())).await;
        crate::audit::of_copied_acls(&audit, &link.name);
        let refused = refused.map_err(|refusal| refusal.message)?;
        if refused.iter().all(|(_, reason)| reason != NEXT_BATCH) {
            for (acl, reason) in refused.iter().take(REFUSED_MAX) {
                differs(found, format!("the ACL {acl} is not copied: {reason}"));
            }
            found.acls.get_or_insert(Comparison::Equal);
            return Ok(found.refusal.is_none());
        }
    }
}

fn differs(found: &mut RoundReport, message: String) {
    found.error(None, message.as_str());
    found.acls.get_or_insert(Comparison::Different(message));
}

/// Gives each joining topic the ACLs of this cluster that follow the source from then on.
pub(super) async fn adopt(link: &Link, joining: &mut [SourceTopic]) -> Result<(), String> {
    if joining.is_empty() || link.settings.acls.is_off() || link.node.config.authorizer.is_none() {
        return Ok(());
    }
    let (source, image) = (read(link).await?.and_then(Result::ok).unwrap_or_default(), link.node.image());
    let names: Vec<_> = joining.iter().map(|topic| Arc::clone(&topic.name)).collect();
    let here = here(link, &image, &Listing::new(), &[]);
    let adopted = adopted(&source.all, &link.settings, &here, &names.iter().map(|name| &**name).collect());
    for SourceTopic { name, joins, .. } in joining {
        if let Some(join) = joins {
            join.acls = adopted.iter().filter(|acl| acl.covers(name)).map(|acl| (*acl).clone()).collect();
        }
    }
    Ok(())
}

/// Returns all ACLs of the source, or why it rejects the request. `None` if it has no authorizer. Fails if it does not
/// respond.
async fn read(link: &Link) -> Result<Option<Result<SourceAcls, String>>, String> {
    let request = acl::request_for_all();
    let asking = move |version| match version {
        ..FLEXIBLE => request,
        _ => request.with_unknown_tagged_field(GROUPS_APPLY_TAG, Bytes::new()),
    };
    let response = match link.source.call(None, asking).await {
        Ok(response) => response,
        Err(error) if error.is_unsupported() => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    Ok(match ResponseError::try_from_code(response.error_code) {
        None => {
            let apply_to_groups = response.unknown_tagged_fields.contains_key(&GROUPS_APPLY_TAG);
            Some(described(&response.resources).map(|all| SourceAcls { all, apply_to_groups }))
        }
        Some(ResponseError::SecurityDisabled) => None,
        Some(ResponseError::ClusterAuthorizationFailed) => {
            Some(Err("the mirror's user needs the Describe permission on the source cluster".to_owned()))
        }
        Some(error) => Some(Err(format!("the source returned {} for DescribeAcls", errors::name(error.code())))),
    })
}

/// Chooses the ACLs to copy, with the newest metadata image. `None` if the last cutover has ended meanwhile.
fn wanted(
    link: &Link,
    source: &SourceAcls,
    listing: &Listing,
    new: &Topics<'_>,
    found: &mut RoundReport,
) -> Result<Option<Vec<Acl>>, String> {
    let image = link.node.image();
    let loses_groups = source.apply_to_groups && !image.all_brokers_apply_group_acls();
    let gains_groups = !source.apply_to_groups && image.applies_group_acls();
    let here = TargetCluster { loses_groups, gains_groups, ..here(link, &image, listing, new) };
    if here.mirrored.is_empty() {
        return Ok(None);
    }
    let wanted = decide(&source.all, &link.settings, &here)?;

    found.users.extend(wanted.users().map(str::to_owned));
    if let Some(reason) = &wanted.refusal {
        differs(found, reason.clone());
    }
    found.refusal.clone_from(&wanted.refusal);
    if wanted.held_back > 0 {
        let message = format!(
            "{} ACLs of the source could affect this cluster's own topics or groups, so the mirror narrows them to \
             the mirrored topics or skips them; to copy them unchanged, set mirror.acl.include, for example to *",
            wanted.held_back
        );
        differs(found, message);
    }
    for topic in &wanted.closed {
        if matches!(LocalTopic::of(&image, &link.name, topic), LocalTopic::Copy { state: MirrorState::Stopping, .. }) {
            let message = "an ACL that denies Write to User:* blocks producers in this cluster. The mirror copied \
                 this ACL because it existed at the source before mirroring began. If the ACL was meant only to stop \
                 the source's producers for the cutover, remove it from this cluster";
            found.error(Some(topic.as_str()), message);
        }
    }
    Ok(Some(wanted.acls.into_iter().collect()))
}

fn here<'a>(link: &Link, image: &'a MetadataImage, listing: &Listing, new: &Topics<'a>) -> TargetCluster<'a> {
    let mut here = TargetCluster {
        acls: image.acls.iter().collect(),
        copied: image.copied_acls(&link.name),
        allows_everyone: link.node.config.authorizer.as_ref().is_some_and(|it| it.allow_everyone_if_no_acl_found),
        takes_networks: image.features.has_network_acls(),
        ..TargetCluster::default()
    };
    here.new.extend(new.iter().map(|(name, _)| *name).filter(|name| image.topics.by_name(name).is_none()));
    here.mirrored.clone_from(&here.new);
    for topic in image.topics.iter().filter(|topic| !is_internal(&topic.name)) {
        let local_topic = LocalTopic::of(image, &link.name, &topic.name);
        let names = match local_topic {
            LocalTopic::Copy { state, .. } if has_ended(state) => &mut here.ended,
            LocalTopic::Copy { state, source_topic_id, .. } => {
                // Without topic ids, only the failure shows that the source may have created the topic again.
                let is_doubtful = state == MirrorState::Failed && source_topic_id.is_nil();
                if is_doubtful || listing.get(&*topic.name).is_none_or(|listed| !local_topic.is_copy_of(*listed)) {
                    here.lost.insert(&*topic.name);
                }
                &mut here.mirrored
            }
            LocalTopic::Own | LocalTopic::Missing => &mut here.own,
        };
        names.insert(&*topic.name);
    }
    here
}

fn has_ended(state: MirrorState) -> bool {
    matches!(state, MirrorState::Ending | MirrorState::Forced | MirrorState::Stopped)
}

/// Reads the source's SCRAM users. The list is only a hint, so a failure is not reported.
async fn learn_scram_users(link: &Link, found: &mut RoundReport) {
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    if let Ok(response) = link.source.call(None, move |_| request).await {
        let users = response.results.iter().filter(|result| result.error_code == 0).take(USERS_MAX);
        found.users.extend(users.map(|result| result.user.to_string()));
    }
}
