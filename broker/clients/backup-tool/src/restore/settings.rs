//! All that a restore sets besides records: group offsets, ACLs and quotas, and with `--only` also topic configs.
//!
//! A group, topic or quota that the cluster refuses does not stop the others. The command then ends with advice, and
//! fails.

mod access;
mod configs;
pub(super) mod names;
mod offsets;
mod only;
pub(super) mod requests;

use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::settings::acls::Scope;
use milena_client::Client;
use milena_utils::text::counted;

use super::groups::Groups;
use super::plan::PlannedTopic;
use super::{Options, Part};
use crate::error::Error;
use crate::output::{say, warn};
use access::{Acls, Passwords, Quotas};
pub(super) use only::restore_only;

/// The settings that are restored together with topics.
#[derive(Debug)]
pub(super) struct Settings {
    /// The options from which advised commands are made.
    options: Options,
    groups: Groups,
    acls: Acls,
    quotas: Quotas,
    passwords: Passwords,
    /// The number of topics whose retention is off.
    suspended: usize,
}

impl Settings {
    pub(super) async fn plan(
        options: &Options,
        point: Name,
        manifest: &Manifest,
        topics: &[PlannedTopic],
        client: &mut Client,
    ) -> Result<Self, Error> {
        let options = options.at_point(point);
        let mut settings = Self {
            options: for_advice(&options),
            groups: Groups::default(),
            acls: Acls::default(),
            quotas: Quotas::default(),
            passwords: Passwords::default(),
            suspended: topics.iter().filter(|topic| !topic.suspended.is_empty()).count(),
        };
        if options.acls {
            settings.acls = Box::pin(Acls::plan(manifest, &Scope::default(), client)).await?;
        }
        if options.quotas {
            settings.quotas = Box::pin(Quotas::plan(manifest, client)).await?;
        }
        if !options.no_groups {
            settings.groups = Box::pin(Groups::plan(&options, manifest, topics, client)).await?;
        }
        if options.new_name.is_none() {
            settings.passwords = Box::pin(Passwords::plan(manifest, client)).await;
        }
        Ok(settings)
    }

    /// Whether there is something to restore even if all topics are finished.
    pub(super) fn has_work(&self) -> bool {
        self.acls.has_work() || self.quotas.has_work()
    }

    pub(super) fn show(&self) {
        self.groups.show();
        self.acls.show();
        self.quotas.show();
        self.passwords.show();
    }

    pub(super) async fn create_acls(&self, client: &mut Client) -> Result<(), Error> {
        Box::pin(self.acls.create(client)).await
    }

    /// Fails if a group has got members since the plan. They would read from a wrong offset as soon as a topic opens.
    pub(super) async fn commit_offsets(&mut self, client: &mut Client) -> Result<(), Error> {
        let active = Box::pin(self.groups.commit(client)).await?;
        if !active.is_empty() && self.options.new_name.is_none() {
            return Err(Groups::refusal(&active, &self.options));
        }
        // The restore may be interrupted before its last lines.
        self.groups.problems().iter().for_each(warn);
        Ok(())
    }

    pub(super) async fn set_quotas(&mut self, client: &mut Client) -> Result<(), Error> {
        Box::pin(self.quotas.set(client)).await
    }

    /// Prints what is left to do. Fails if a group or a quota was not restored.
    pub(super) fn finish(&self) -> Result<(), Error> {
        if self.suspended > 0 {
            say(format_args!(
                "The saved retention would delete restored records, so it is off in {}. When these records are no \
                 longer needed, set it again. The plan has the values. Until a prune removes this point, this command \
                 sets them:",
                counted(self.suspended, "topic")
            ));
            let options = self.options.with_only(&[Part::Retention]);
            say(Options { groups: Vec::new(), exclude_groups: Vec::new(), ..options }.command());
        }
        self.passwords.advise(&self.options);

        let (groups, quotas) = (&self.groups, &self.quotas);
        conclude([groups.problems(), groups.advice(&self.options), quotas.advice(&self.options)].concat())
    }
}

/// An advised command shows its plan, and asks.
fn for_advice(options: &Options) -> Options {
    Options { yes: false, dry_run: false, ..options.clone() }
}

/// Fails if there are lines about something that was not restored.
fn conclude(lines: Vec<String>) -> Result<(), Error> {
    if lines.is_empty() {
        return Ok(());
    }
    Err(lines.into_iter().fold(Error::refused("Not everything was restored."), Error::line))
}
