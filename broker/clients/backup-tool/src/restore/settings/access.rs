//! The ACLs, quotas and SCRAM users of a restore. None of them is ever deleted.

use std::collections::BTreeSet;

use milena_backup::manifest::{Acl, Manifest, Quota, Users};
use milena_backup::settings::acls::{GROUP, Scope, TOPIC};
use milena_backup::settings::{QuotaChanges, missing_users};
use milena_client::{Client, Outcome, ResponseError, quotas};
use milena_utils::text::counted;

use super::names::{saved_groups, select};
use super::requests::{each, reason};
use crate::acls;
use crate::error::Error;
use crate::options::CommandLine;
use crate::output::{say, some};
use crate::restore::{Options, Part};
use crate::settings::{read_quotas, read_users};

/// Kafka's codes and names.
const MECHANISMS: [(i8, &str); 2] = [(1, "SCRAM-SHA-256"), (2, "SCRAM-SHA-512")];

#[derive(Debug, Default)]
pub(super) struct Acls {
    missing: Vec<Acl>,
    /// The number of missing ACLs outside the selection.
    unselected: usize,
    /// The ACLs that the point lacks.
    kept: Vec<Acl>,
}

impl Acls {
    pub(super) async fn plan(manifest: &Manifest, scope: &Scope, client: &mut Client) -> Result<Self, Error> {
        let Some(saved) = &manifest.acls else {
            return Err(Error::refused(
                "The point has no ACLs. The source had no authorizer, or the backup lacked the permission Describe on \
                 the cluster.",
            ));
        };
        let mut present =
            acls::describe(client).await.map_err(|error| Error::from(error).and("The ACLs cannot be restored."))?;

        let missing = scope.missing(saved, &present);
        let unselected = Scope::default().missing(saved, &present).len() - missing.len();
        let saved: BTreeSet<&Acl> = saved.iter().collect();
        present.retain(|acl| !saved.contains(acl));
        Ok(Self { missing, unselected, kept: present })
    }

    /// The resources that `--only acls` covers. `--topics` or `--groups` limits it to those that it names.
    pub(super) fn scope(options: &Options, manifest: &Manifest) -> Result<Scope, Error> {
        let is_narrow = !options.topics.is_empty() || !options.groups.is_empty();
        let topics: BTreeSet<&str> = manifest.topics.keys().map(String::as_str).collect();
        let kinds = [
            (TOPIC, "topic", topics, &options.topics, &options.exclude_topics),
            (GROUP, "group", saved_groups(manifest), &options.groups, &options.exclude_groups),
        ];

        let mut scope = Scope { is_narrow, ..Scope::default() };
        for (resource_type, noun, mut known, included, excluded) in kinds {
            let saved = manifest.acls.iter().flatten().filter(|acl| acl.resource_type == resource_type);
            known.extend(saved.filter(|acl| !acl.is_pattern()).map(|acl| acl.resource_name.as_str()));
            let selected = if is_narrow && included.is_empty() {
                BTreeSet::new()
            } else {
                select(noun, &known, included, excluded)?
            };
            for name in known {
                let names = if selected.contains(name) { &mut scope.selected } else { &mut scope.excluded };
                names.insert((resource_type, name.to_owned()));
            }
        }
        Ok(scope)
    }

    pub(super) fn has_work(&self) -> bool {
        !self.missing.is_empty()
    }

    pub(super) fn show(&self) {
        if self.has_work() {
            let count = counted(self.missing.len(), "ACL");
            say(format_args!("Create {count}, including any that were revoked on purpose since the point:"));
        }
        for acl in &self.missing {
            say(format_args!("    {}", acls::text(acl)));
        }
        if self.missing.iter().any(acls::denies_group) {
            say("Warning: the point has DENY ACLs for groups. They apply only if the brokers of this cluster have \
                 sasl.oauthbearer.groups.claim.name.");
        }
        if self.unselected > 0 {
            say(format_args!("Leave out {} for resources that are not selected.", counted(self.unselected, "ACL")));
        }
        if !self.kept.is_empty() {
            say(format_args!(
                "These ACLs stay, although the point lacks them: {}.",
                some(self.kept.iter().map(acls::text))
            ));
        }
    }

    pub(super) async fn create(&self, client: &mut Client) -> Result<(), Error> {
        acls::create(client, &self.missing).await.map_err(|error| Error::from(error).and("Some ACLs were not created."))
    }
}

#[derive(Debug, Default)]
pub(super) struct Quotas {
    changes: QuotaChanges,
    problems: Vec<String>,
}

impl Quotas {
    pub(super) async fn plan(manifest: &Manifest, client: &mut Client) -> Result<Self, Error> {
        let Some(saved) = &manifest.quotas else {
            return Err(Error::refused(
                "The point has no quotas. An older release has made it, or the backup lacked the permission \
                 DescribeConfigs on the cluster.",
            ));
        };
        let advice = "To restore quotas, you need the permissions DescribeConfigs and AlterConfigs on the cluster.";
        let present = read_quotas(client).await.map_err(|error| Error::from(error).and(advice))?;
        Ok(Self { changes: QuotaChanges::new(saved, &present), problems: Vec::new() })
    }

    pub(super) fn has_work(&self) -> bool {
        !self.changes.set.is_empty()
    }

    pub(super) fn show(&self) {
        let QuotaChanges { set, kept } = &self.changes;
        if self.has_work() {
            say(format_args!("Set {}:", counted(set.len(), "quota")));
        }
        for (quota, old) in set {
            say(format_args!("    {}: {} -> {}", name(quota), old.as_deref().unwrap_or("none"), quota.value));
        }
        if !kept.is_empty() {
            say(format_args!("These quotas stay, although the point lacks them: {}.", some(kept.iter().map(name))));
        }
    }

    pub(super) async fn set(&mut self, client: &Client) -> Result<(), Error> {
        let call = async |client: &mut Client, (quota, _): &(Quota, Option<String>)| set_quota(client, quota).await;
        let outcomes = each(client, "Set quotas", &self.changes.set, call).await?;
        for ((quota, _), outcome) in self.changes.set.iter().zip(outcomes) {
            let Err(error) = outcome else { continue };
            let cause = if error.is(ResponseError::ClusterAuthorizationFailed) {
                "You need the permission AlterConfigs on the cluster".to_owned()
            } else {
                reason(&error)
            };
            self.problems.push(format!("The quota {} is not set. {cause}.", name(quota)));
        }
        Ok(())
    }

    pub(super) fn advice(&self, options: &Options) -> Vec<String> {
        let mut lines = self.problems.clone();
        if !lines.is_empty() {
            lines.push("When the cause is removed, run:".to_owned());
            lines.push(options.with_only(&[Part::Quotas]).command().to_string());
        }
        lines
    }
}

async fn set_quota(client: &mut Client, quota: &Quota) -> Outcome {
    let invalid = |_| milena_client::Error::new(ResponseError::InvalidRequest, Some("The saved value is no number"));
    let changes = [(quota.key.as_str(), Some(quota.value.parse::<f64>().map_err(invalid)?))];
    let entity: Vec<_> = quota.entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref())).collect();
    let attempt = async |client: &mut Client| quotas::alter(client, &entity, &changes).await.flatten();
    client.operation("alterClientQuotas", attempt).await
}

/// Such as `producer_byte_rate of user ann`.
fn name(quota: &Quota) -> String {
    let entity = quota.entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("the default {kind}"),
    });
    format!("{} of {}", quota.key, entity.collect::<Vec<_>>().join(" and "))
}

/// The saved SCRAM users that the cluster lacks. No request returns a credential, so a backup has none.
#[derive(Debug, Default)]
pub(super) struct Passwords {
    users: Users,
    /// Why the cluster's users are unknown. All saved users are listed then.
    doubt: Option<String>,
}

impl Passwords {
    pub(super) async fn plan(manifest: &Manifest, client: &mut Client) -> Self {
        let Some(saved) = manifest.users.as_ref().filter(|users| !users.is_empty()) else { return Self::default() };
        match read_users(client).await {
            Ok(present) => Self { users: missing_users(saved, &present), doubt: None },
            Err(error) => Self { users: saved.clone(), doubt: Some(reason(&error)) },
        }
    }

    pub(super) fn show(&self) {
        let users = some(self.users.keys());
        if let Some(doubt) = &self.doubt {
            say(format_args!("The cluster does not list its SCRAM users: {doubt}. The source had {users}."));
        } else if !self.users.is_empty() {
            say(format_args!("These SCRAM users need a password, because a backup cannot save it: {users}."));
        }
    }

    /// Each command takes its password from a variable of the shell. It fails without one, so pasting it never creates
    /// a user with a password that others know.
    pub(super) fn advise(&self, options: &Options) {
        // A command would replace the password of a user that exists.
        if self.users.is_empty() || self.doubt.is_some() {
            return;
        }
        say("The cluster lacks these SCRAM users. For each that is still needed, put a password into its shell \
             variable, and run:");
        for (number, (user, credentials)) in (1_usize..).zip(&self.users) {
            for (code, mechanism) in MECHANISMS {
                let Some(iterations) = credentials.get(&code) else { continue };
                let line = CommandLine::tool("configs", &options.cluster).flag("--alter");
                let line = line.option("--entity-type", "users").option("--entity-name", user).flag("--add-config");
                say(line.flag(&format!("\"{mechanism}=[iterations={iterations},password=${{PASSWORD_{number}:?}}]\"")));
            }
        }
    }
}
