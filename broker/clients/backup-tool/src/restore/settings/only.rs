//! `restore --only`: changes a running cluster, after a plan and a confirmation. It may be repeated.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_client::Client;

use super::access::{Acls, Passwords, Quotas};
use super::configs::Configs;
use super::offsets::Resets;
use super::{conclude, for_advice};
use crate::error::Error;
use crate::output::say;
use crate::restore::{Options, Part, select};

#[derive(Debug, Default)]
struct Plan {
    acls: Acls,
    configs: Configs,
    offsets: Resets,
    quotas: Quotas,
    passwords: Passwords,
}

pub(in crate::restore) async fn restore_only(
    options: &Options,
    point: Name,
    manifest: &Manifest,
    client: &mut Client,
) -> Result<(), Error> {
    let is_newest = options.at.is_none() && options.point.is_none();
    let options = &options.at_point(point);
    let mut plan = Box::pin(Plan::new(options, point, manifest, client)).await?;
    plan.show();
    if is_newest {
        say("This is the newest point. If it was made after the accident, choose an earlier one with --at.");
    }
    if options.dry_run {
        say("This was a dry run. Nothing was changed.");
        return Ok(());
    }

    if plan.has_work() {
        confirm(options)?;
        let applied = Box::pin(plan.apply(client)).await;
        applied.map_err(|error| error.and("When the cause is removed, this continues:").line(options.command()))?;
        say("Applied the plan.");
    } else {
        say("The plan has no changes. Nothing was changed.");
    }

    let options = &for_advice(options);
    plan.passwords.advise(options);
    conclude([plan.configs.advice(options), plan.offsets.advice(options), plan.quotas.advice(options)].concat())
}

impl Plan {
    async fn new(options: &Options, point: Name, manifest: &Manifest, client: &mut Client) -> Result<Self, Error> {
        let has = |part: Part| options.only.contains(&part);
        let mut plan = Self::default();
        if has(Part::Groups) || has(Part::Configs) || has(Part::Retention) {
            let topics = select::matching(options, manifest)?;
            if topics.is_empty() {
                return Err(Error::refused("The point has no selected topic. Nothing was changed."));
            }
            if has(Part::Groups) {
                plan.offsets = Box::pin(Resets::plan(options, point, manifest, &topics, client)).await?;
            }
            if has(Part::Configs) || has(Part::Retention) {
                plan.configs = Box::pin(Configs::plan(options, point, manifest, &topics, client)).await?;
            }
        }

        if has(Part::Acls) {
            if options.new_name.is_some() {
                return Err(Error::refused(
                    "ACLs keep the names of their topics, so --only acls does not go with --as.",
                ));
            }
            plan.acls = Box::pin(Acls::plan(manifest, &Acls::scope(options, manifest)?, client)).await?;
        }
        if has(Part::Quotas) {
            plan.quotas = Box::pin(Quotas::plan(manifest, client)).await?;
        }
        if has(Part::Acls) || has(Part::Quotas) {
            plan.passwords = Box::pin(Passwords::plan(manifest, client)).await;
        }
        Ok(plan)
    }

    fn has_work(&self) -> bool {
        self.acls.has_work() || self.configs.has_work() || self.offsets.has_work() || self.quotas.has_work()
    }

    fn show(&self) {
        self.acls.show();
        self.configs.show();
        self.offsets.show();
        self.quotas.show();
        self.passwords.show();
    }

    /// The quotas come last, because they may throttle this client.
    async fn apply(&mut self, client: &mut Client) -> Result<(), Error> {
        self.acls.create(client).await?;
        self.configs.alter(client).await?;
        self.offsets.commit(client).await?;
        self.quotas.set(client).await
    }
}

/// Only a terminal can answer. A script's input may have a `y` by chance.
fn confirm(options: &Options) -> Result<(), Error> {
    if options.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        let error =
            Error::refused("Nothing was changed, because there is no terminal to confirm. To apply the plan, run:");
        return Err(error.line(Options { yes: true, ..options.clone() }.command()));
    }

    let mut input = String::new();
    _ = write!(io::stderr(), "Apply this plan? [y/N] ");
    _ = io::stdin().lock().take(100).read_line(&mut input);
    if ["y", "yes"].contains(&&*input.trim().to_lowercase()) {
        Ok(())
    } else {
        Err(Error::refused("Nothing was changed."))
    }
}
