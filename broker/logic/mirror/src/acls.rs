//! Decides which ACLs a mirror copies from the source.
//!
//! * An ACL that would also apply to a topic that is not mirrored is narrowed to one literal ACL for each mirrored
//!   topic. ACLs of groups and transactional ids cannot be narrowed in this way. If this cluster has such a topic, they
//!   are not copied, unless this cluster already has them. `mirror.acl.include` disables both precautions.
//! * A topic's ACLs stop following the source when its cutover ends. The copy of a deleted topic keeps the ACLs that
//!   restrict it, and gets no new ALLOW.
//! * No ALLOW is copied without the DENYs that restrict it.
//! * A DENY of Write to all users is the fence of the cutover if it appears after the copy of a topic has begun. It is
//!   not copied.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::describe_acls_response::DescribeAclsResource;
use milena_metadata::acl::{Acl, AclOperation, PatternType, Permission, ResourceType, WILDCARD};

use crate::acl_rules::COPIED_TYPES;
use crate::settings::Settings;

const EVERYBODY: &str = "User:*";
const ACLS_MAX: usize = 200_000;

/// The topics and ACLs of this cluster, classified for one mirror.
#[derive(Debug, Default)]
pub struct TargetCluster<'a> {
    /// The topics that do not belong to the mirror, without Kafka's internal ones.
    pub own: BTreeSet<&'a str>,
    /// The mirror's topics before the end of their cutover, including the new ones.
    pub mirrored: BTreeSet<&'a str>,
    /// The topics that the mirror is about to create.
    pub new: BTreeSet<&'a str>,
    /// The mirrored topics that the source has deleted or created again, or hides from the mirror's user.
    pub lost: BTreeSet<&'a str>,
    /// The mirror's topics whose cutover cannot be undone.
    pub ended: BTreeSet<&'a str>,
    /// All ACLs.
    pub acls: BTreeSet<&'a Acl>,
    /// The ACLs that the mirror has copied.
    pub copied: BTreeSet<&'a Acl>,
    /// `allow.everyone.if.no.acl.found`: an ALLOW then closes its topic to all other users.
    pub allows_everyone: bool,
    /// Whether the host of an ACL may be a network (CIDR).
    pub takes_networks: bool,
    /// Whether ACLs apply to the groups in OAuth tokens at the source, but not in this cluster.
    pub loses_groups: bool,
    /// The reverse.
    pub gains_groups: bool,
}

/// The outcome of [`decide`].
#[derive(Debug, Default)]
pub struct Wanted {
    /// The ACLs that this cluster must have. The mirror's other ACLs are removed.
    pub acls: BTreeSet<Acl>,
    /// How many ACLs of the source are narrowed or left out to protect this cluster's own topics and groups.
    pub held_back: usize,
    /// The topics that keep a DENY of Write to everybody, because it is older than their copy.
    pub closed: BTreeSet<String>,
    /// Why an ACL for a group would allow more here than at the source. `acls` then has no new ALLOW, and the mirror
    /// must create no topic and begin no cutover.
    pub refusal: Option<String>,
}

/// The ACLs in a response to DescribeAcls.
pub fn described(resources: &[DescribeAclsResource]) -> Result<Vec<Acl>, String> {
    check_count(resources.iter().map(|resource| resource.acls.len()).sum())?;
    let mut acls = Vec::new();
    for resource in resources {
        let name = Arc::<str>::from(resource.resource_name.as_str());
        acls.extend(resource.acls.iter().map(|entry| Acl {
            resource_type: ResourceType::from_id(resource.resource_type),
            resource_name: Arc::clone(&name),
            pattern_type: PatternType::from_id(resource.pattern_type),
            principal: entry.principal.as_str().into(),
            host: entry.host.as_str().into(),
            operation: AclOperation::from_id(entry.operation),
            permission: Permission::from_id(entry.permission_type),
        }));
    }
    Ok(acls)
}

/// Decides which ACLs of the source to copy. Fails if a DENY cannot be stored here, because the other ACLs would allow too much.
pub fn decide(source: &[Acl], settings: &Settings, here: &TargetCluster<'_>) -> Result<Wanted, String> {
    // Clients here cannot perform an operation that this release does not know, so its ACLs are skipped.
    let known = source.iter().filter(|acl| COPIED_TYPES.contains(&acl.resource_type));
    let (allows, denies): (Vec<&Acl>, Vec<&Acl>) =
        known.filter(|acl| acl.operation != AclOperation::Unknown).partition(|acl| acl.permission == Permission::Allow);
    let is_chosen = |acl: &Acl| settings.acls.is_set() && is_selected(acl, settings);
    let may_reach_all = |acl: &Acl| here.own.is_empty() || here.acls.contains(acl) || is_chosen(acl);

    let mut wanted = Wanted::default();
    for acl in allows.into_iter().filter(|acl| is_selected(acl, settings)) {
        if acl.resource_type == ResourceType::Topic {
            wanted.add_of_topics(acl, is_chosen(acl), here)?;
        } else if may_reach_all(acl) {
            wanted.acls.insert(acl.clone());
        } else {
            wanted.held_back += 1;
        }
    }

    let allowed = wanted.acls.clone();
    let scopes: BTreeSet<Scope<'_>> = allowed.iter().map(scope).collect();
    for acl in denies {
        let is_needed = overlaps(acl, &scopes);
        if !is_needed && !is_selected(acl, settings) {
            continue;
        }
        if is_like_the_fence(acl) {
            wanted.add_if_older_than_the_copy(acl, here);
        } else if acl.resource_type == ResourceType::Topic {
            wanted.add_of_topics(acl, is_chosen(acl), here)?;
        } else if is_needed || may_reach_all(acl) {
            wanted.acls.insert(acl.clone());
        } else {
            wanted.held_back += 1;
        }
    }
    wanted.acls.iter().try_for_each(|acl| check_deny(acl, here))?;
    wanted.refusal = wanted.acls.iter().filter(|_| !settings.forces_acls).find_map(|acl| widening_by_groups(acl, here));
    if wanted.refusal.is_some() {
        wanted.acls.retain(|acl| acl.permission != Permission::Allow || here.acls.contains(acl));
    }

    here.acls.iter().try_for_each(|acl| wanted.keep(acl, here))?;
    Ok(wanted)
}

/// The ACLs of this cluster that follow the source once the `joining` topics are mirrored. `here.own` still has those topics.
///
/// A DENY that the source lacks stays, unless it is the fence: the source may never have copied it.
pub fn adopted<'a>(
    source: &[Acl],
    settings: &Settings,
    here: &TargetCluster<'a>,
    joining: &BTreeSet<&str>,
) -> Vec<&'a Acl> {
    let source: BTreeSet<&Acl> = source.iter().collect();
    let follows = |acl: &&Acl| {
        let (_, name, is_prefix) = scope(acl);
        // Without its last ACL, a topic may be open to all.
        let stays_closed = || {
            !here.allows_everyone
                || source.iter().any(|other| {
                    other.resource_type == ResourceType::Topic
                        && other.covers(name)
                        && is_selected(other, settings)
                        && !is_like_the_fence(other)
                })
        };
        if source.contains(acl) {
            covered(acl, &here.own).all(|topic| joining.contains(topic))
        } else {
            !is_prefix && (is_like_the_fence(acl) || (acl.permission == Permission::Allow && stays_closed()))
        }
    };
    let concerned = here.acls.iter().copied().filter(|acl| covered(acl, joining).next().is_some());
    concerned.filter(|acl| is_selected(acl, settings)).filter(follows).collect()
}

/// Whether an ACL denies Write on topics to everybody, as the fence of a cutover does.
pub fn is_like_the_fence(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic
        && (acl.permission, acl.operation) == (Permission::Deny, AclOperation::Write)
        && (&*acl.principal, &*acl.host) == (EVERYBODY, WILDCARD)
}

impl Wanted {
    /// The users that the ACLs name.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.acls.iter().filter_map(|acl| acl.principal.strip_prefix("User:")).filter(|user| *user != WILDCARD)
    }

    fn add_of_topics(&mut self, acl: &Acl, is_chosen: bool, here: &TargetCluster<'_>) -> Result<(), String> {
        let (_, _, is_prefix) = scope(acl);
        let reaches_own = !(is_chosen && is_prefix) && covered(acl, &here.own).next().is_some();
        let reaches_ended = covered(acl, &here.ended).next().is_some();
        // The source may have given the name of a lost topic to other readers.
        let is_barred = |topic: &&str| acl.permission == Permission::Allow && here.lost.contains(topic);
        let reaches_lost = covered(acl, &here.lost).any(|topic| is_barred(&topic));
        if here.acls.contains(acl) || !(reaches_own || reaches_ended || reaches_lost) {
            self.acls.insert(acl.clone());
        } else {
            let literals = covered(acl, &here.mirrored).map(|topic| (is_barred(&topic), narrowed(acl, topic)));
            self.acls.extend(literals.filter(|(is_barred, it)| !is_barred || here.acls.contains(it)).map(|(_, it)| it));
            self.held_back += usize::from(reaches_own && is_prefix);
        }
        check_count(self.acls.len())
    }

    /// Keeps an ACL for ended and lost topics. An ALLOW that the source has revoked must not stay on the mirrored
    /// topics.
    fn keep(&mut self, acl: &Acl, here: &TargetCluster<'_>) -> Result<(), String> {
        let is_allow = acl.permission == Permission::Allow;
        let lost = covered(acl, &here.lost).take_while(|_| !is_allow || here.allows_everyone);
        let mut topics = covered(acl, &here.ended).chain(lost).peekable();
        if topics.peek().is_none() || self.acls.contains(acl) {
            return Ok(());
        }
        if is_allow && here.copied.contains(acl) && covered(acl, &here.mirrored).next().is_some() {
            self.acls.extend(topics.map(|topic| narrowed(acl, topic)));
        } else {
            self.acls.insert(acl.clone());
        }
        check_count(self.acls.len())
    }

    /// Copies a DENY of Write to everybody that is older than the copy.
    /// A topic gets it at creation, and keeps it until one of the clusters removes it.
    fn add_if_older_than_the_copy(&mut self, acl: &Acl, here: &TargetCluster<'_>) {
        for topic in covered(acl, &here.mirrored) {
            let literal = narrowed(acl, topic);
            if here.new.contains(topic) || here.acls.contains(&literal) {
                self.acls.insert(literal);
                self.closed.insert(topic.to_owned());
            }
        }
    }
}

fn is_selected(acl: &Acl, settings: &Settings) -> bool {
    let (resource_type, name, is_prefix) = scope(acl);
    settings.acls.selects(acl) && (resource_type != ResourceType::Group || is_prefix || settings.copies_group(name))
}

fn check_count(count: usize) -> Result<(), String> {
    if count > ACLS_MAX {
        return Err(format!("there are more than {ACLS_MAX} ACLs, which is the limit for a mirror"));
    }
    Ok(())
}

fn check_deny(acl: &Acl, here: &TargetCluster<'_>) -> Result<(), String> {
    if acl.permission == Permission::Allow {
        Ok(())
    } else if acl.permission != Permission::Deny
        || !matches!(acl.pattern_type, PatternType::Literal | PatternType::Prefixed)
    {
        Err("the source cluster has an ACL of an unknown kind, which may deny access".to_owned())
    } else if acl.names_network() && !here.takes_networks {
        Err("the source has a DENY ACL for a network (CIDR), which needs metadata.version 32 (4.4-IV1) in this cluster"
            .to_owned())
    } else {
        Ok(())
    }
}

/// Says why this ACL allows more here than at the source, if only one of the clusters applies ACLs to groups.
fn widening_by_groups(acl: &Acl, here: &TargetCluster<'_>) -> Option<String> {
    let group = acl.group().map(|_| &acl.principal)?;
    match acl.permission {
        Permission::Deny if here.loses_groups => Some(format!(
            "the source has a DENY ACL for {group:.200}, which would not apply in this cluster. Set \
             sasl.oauthbearer.groups.claim.name on all nodes of this cluster, or set mirror.acl.force=true"
        )),
        Permission::Allow if here.gains_groups && !here.acls.contains(acl) => Some(format!(
            "the source has an ALLOW ACL for {group:.200}, which may have no effect there, but would apply in this \
             cluster. Review the source's ACLs for groups, and set mirror.acl.force=true"
        )),
        _ => None,
    }
}

/// The resources of an ACL: their type, a name, and whether that is a prefix. The wildcard is the empty prefix.
type Scope<'a> = (ResourceType, &'a str, bool);

fn scope(acl: &Acl) -> Scope<'_> {
    match (acl.pattern_type, &*acl.resource_name) {
        (PatternType::Prefixed, prefix) => (acl.resource_type, prefix, true),
        (_, WILDCARD) => (acl.resource_type, "", true),
        (_, name) => (acl.resource_type, name, false),
    }
}

/// Whether a resource is in the scope of `acl` and in one of `scopes`.
fn overlaps<'a>(acl: &'a Acl, scopes: &BTreeSet<Scope<'a>>) -> bool {
    let (resource_type, name, is_prefix) = scope(acl);
    let is_within = |other: &str| other == name || (is_prefix && other.starts_with(name));
    let next = scopes.range((resource_type, name, false)..).next();
    next.is_some_and(|(other_type, other, _)| *other_type == resource_type && is_within(other))
        || name.char_indices().any(|(end, _)| scopes.contains(&(resource_type, &name[..end], true)))
}

/// The topics to which an ACL applies.
fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<&'a str>) -> impl Iterator<Item = &'a str> {
    let (resource_type, first, _) = scope(acl);
    let from_first = topics.range::<&str, _>(first..).copied();
    from_first.take_while(move |topic| resource_type == ResourceType::Topic && acl.covers(topic))
}

fn narrowed(acl: &Acl, topic: &str) -> Acl {
    Acl { resource_name: topic.into(), pattern_type: PatternType::Literal, ..acl.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::of_lines;

    const FENCE: &str = "DENY * WRITE TOPIC a1";

    /// `permission user operation type name`. A prefix ends with `+`.
    fn acl(text: &str) -> Acl {
        let words: Vec<&str> = text.split(' ').collect();
        Acl {
            permission: *Permission::ALL.iter().find(|it| it.name() == words[0]).unwrap(),
            principal: format!("User:{}", words[1]).into(),
            operation: *AclOperation::ALL.iter().find(|it| it.name() == words[2]).unwrap(),
            resource_type: *ResourceType::ALL.iter().find(|it| it.name() == words[3]).unwrap(),
            resource_name: words[4].trim_end_matches('+').into(),
            pattern_type: if text.ends_with('+') { PatternType::Prefixed } else { PatternType::Literal },
            host: WILDCARD.into(),
        }
    }

    fn acls(texts: &[&str]) -> Vec<Acl> {
        texts.iter().copied().map(acl).collect()
    }

    fn mirroring<'a>() -> TargetCluster<'a> {
        TargetCluster { mirrored: ["a1", "a2"].into(), ..TargetCluster::default() }
    }

    /// Returns how many ACLs are held back.
    #[track_caller]
    fn check(source: &[&str], settings: &str, here: &TargetCluster<'_>, expected: &[&str]) -> usize {
        let wanted = decide(&acls(source), &of_lines(settings).unwrap(), here).unwrap();
        assert_eq!(wanted.acls, acls(expected).into_iter().collect::<BTreeSet<_>>());
        wanted.held_back
    }

    #[test]
    fn a_cluster_without_own_topics_takes_all_but_the_acls_on_the_cluster_and_its_users() {
        let copied = ["ALLOW al READ TOPIC *", "ALLOW al READ GROUP g+", "DENY bo WRITE TRANSACTIONAL_ID t"];
        let others = ["ALLOW al ALL CLUSTER kafka-cluster", "ALLOW al CREATE_TOKENS USER *", "ALLOW al READ GROUP x"];
        assert_eq!(check(&[copied, others].concat(), "mirror.groups.exclude=x", &mirroring(), &copied), 0);
    }

    #[test]
    fn own_topics_and_groups_are_neither_opened_nor_closed_unless_the_operator_asks() {
        let wide = ["ALLOW al READ TOPIC *", "DENY bo READ TOPIC a+", "ALLOW al READ GROUP g"];
        let source = [&wide[..], &["ALLOW al WRITE TOPIC a3"][..]].concat();
        let narrow =
            ["ALLOW al READ TOPIC a1", "ALLOW al READ TOPIC a2", "DENY bo READ TOPIC a1", "DENY bo READ TOPIC a2"];
        let here = TargetCluster { own: ["a3"].into(), ..mirroring() };
        assert_eq!(check(&source, "", &here, &narrow), 3);
        assert_eq!(check(&source, "mirror.acl.include=*", &here, &wide), 0);

        // The ACLs existed before this cluster's own topic did.
        let present = acls(&wide);
        assert_eq!(check(&source, "", &TargetCluster { acls: present.iter().collect(), ..here }, &wide), 0);
    }

    #[test]
    fn an_allow_brings_the_denies_that_restrict_it() {
        let needed = ["ALLOW * READ TOPIC a+", "DENY bo READ TOPIC *", "DENY cy ALL TOPIC a2", "DENY di READ TOPIC a"];
        let others = ["DENY bo READ TOPIC b+", "DENY bo READ GROUP *"];
        check(&[&needed[..], &others[..]].concat(), "mirror.acl.include=TOPIC;a;*;ALLOW", &mirroring(), &needed);
    }

    #[test]
    fn the_fence_is_not_copied_but_a_deny_that_is_older_than_the_copy_is() {
        let others = ["DENY bo WRITE TOPIC a1", "DENY * READ TOPIC a1"];
        check(&[FENCE, "DENY * WRITE TOPIC *", others[0], others[1]], "", &mirroring(), &others);

        check(&["DENY * WRITE TOPIC a+"], "", &TargetCluster { new: ["a1"].into(), ..mirroring() }, &[FENCE]);
        let present = acl(FENCE);
        let here = TargetCluster { acls: [&present].into(), ..mirroring() };
        check(&["DENY * WRITE TOPIC a+"], "", &here, &[FENCE]);
        check(&[], "", &here, &[]);
    }

    #[test]
    fn the_acls_of_a_topic_stay_as_they_are_after_its_cut_over() {
        let present = acls(&["ALLOW al WRITE TOPIC done", "ALLOW al WRITE TOPIC a1"]);
        let here = TargetCluster { ended: ["done"].into(), acls: present.iter().collect(), ..mirroring() };
        let expected = ["ALLOW al WRITE TOPIC done", "DENY al ALL TOPIC a1", "DENY al ALL TOPIC a2"];
        check(&["DENY al ALL TOPIC *"], "mirror.acl.include=*", &here, &expected);
    }

    #[test]
    fn a_revoked_allow_stays_only_on_the_topics_that_are_cut_over() {
        let texts = ["ALLOW al READ TOPIC *", "ALLOW bo READ TOPIC do+", "ALLOW operator READ TOPIC *"];
        let present = acls(&texts);
        let copied = present[..2].iter().collect();
        let here = TargetCluster { ended: ["done"].into(), acls: present.iter().collect(), copied, ..mirroring() };
        check(&texts[..2], "", &here, &texts);
        check(&[], "", &here, &["ALLOW al READ TOPIC done", texts[1], texts[2]]);
    }

    #[test]
    fn the_copy_of_a_deleted_topic_stays_closed() {
        let texts = ["DENY bo READ TOPIC a1", "ALLOW al READ TOPIC a1", "DENY bo READ TOPIC a2"];
        let present = acls(&texts);
        let copied: BTreeSet<&Acl> = present.iter().collect();
        let here = TargetCluster { lost: ["a1"].into(), acls: copied.clone(), copied, ..mirroring() };
        check(&[], "", &here, &texts[..1]);
        check(&[], "", &TargetCluster { allows_everyone: true, ..here }, &texts[..2]);
    }

    #[test]
    fn nothing_is_copied_if_a_deny_cannot_be_stored() {
        let source = [acl("ALLOW * READ TOPIC a1"), Acl { host: "192.0.2.0/24".into(), ..acl("DENY * READ TOPIC a1") }];
        let count = |takes_networks| {
            decide(&source, &Settings::default(), &TargetCluster { takes_networks, ..mirroring() })
                .ok()
                .map(|it| it.acls.len())
        };
        assert_eq!([count(false), count(true)], [None, Some(2)]);
    }

    #[test]
    fn the_copy_of_a_deleted_topic_gets_no_new_reader() {
        let here = TargetCluster { lost: ["a1"].into(), ..mirroring() };
        let source = ["ALLOW al READ TOPIC a1", "ALLOW bo READ TOPIC a+", "DENY cy READ TOPIC a1"];
        check(&source, "", &here, &["ALLOW bo READ TOPIC a2", "DENY cy READ TOPIC a1"]);
    }

    #[test]
    fn a_topic_that_joins_gives_up_its_fence_and_its_readers_but_no_other_deny() {
        let follow = [FENCE, "ALLOW al READ TOPIC a1", "DENY bo READ TOPIC a1", "ALLOW di READ TOPIC a+"];
        let stay =
            ["DENY cy READ TOPIC a1", "ALLOW ed READ TOPIC a+", "ALLOW al READ TOPIC *", "ALLOW al READ TOPIC b"];
        let (present, source) = (acls(&[follow, stay].concat()), acls(&[follow[2], follow[3], stay[2]]));
        let here =
            TargetCluster { own: ["a1", "b"].into(), acls: present.iter().collect(), ..TargetCluster::default() };
        let adopted = |source: &[Acl], here: &TargetCluster<'_>| -> BTreeSet<Acl> {
            adopted(source, &Settings::default(), here, &["a1"].into()).into_iter().cloned().collect()
        };
        assert_eq!(adopted(&source, &here), acls(&follow).into_iter().collect());
        assert_eq!(
            adopted(&[acl("DENY * WRITE TOPIC *")], &TargetCluster { allows_everyone: true, ..here }),
            [acl(FENCE)].into()
        );
    }

    #[test]
    fn an_acl_for_a_group_must_allow_no_more_here_unless_the_mirror_is_forced() {
        let (kept, revoked) = (acl("ALLOW ann READ TOPIC a1"), acl("ALLOW bob READ TOPIC a1"));
        for (permission, loses_groups, lines, is_refused) in [
            ("DENY", true, "", true),
            ("DENY", true, "mirror.acl.force=true", false),
            ("DENY", false, "", false),
            ("ALLOW", false, "", true),
            ("ALLOW", false, "mirror.acl.force=true", false),
            ("ALLOW", true, "", false),
        ] {
            let of_group = Acl { principal: "Group:guests".into(), ..acl(&format!("{permission} * READ TOPIC a1")) };
            let source = [kept.clone(), acl("ALLOW cy READ TOPIC a1"), of_group];
            let acls = BTreeSet::from([&kept, &revoked]);
            let here =
                TargetCluster { loses_groups, gains_groups: !loses_groups, copied: acls.clone(), acls, ..mirroring() };
            let wanted = decide(&source, &of_lines(lines).unwrap(), &here).unwrap();
            let expected = source.iter().filter(|acl| !is_refused || **acl == kept || acl.denies_group());
            assert_eq!(
                (wanted.refusal.is_some(), wanted.acls),
                (is_refused, expected.cloned().collect()),
                "{permission} {lines}"
            );
        }
    }
}
