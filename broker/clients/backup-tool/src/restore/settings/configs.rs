//! `--only configs` and `--only retention`: the saved configs, for topics that the cluster has.
//!
//! Only a command with `retention` makes a change that can delete records. Without `configs`, it changes only the
//! retentions that are off in a finished restore of its point.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::settings::configs::{Change, Value, changes};
use milena_client::configs::{self, Detail, Resource};
use milena_client::{Client, Outcome, ResponseError, check};
use milena_mirror::configs::described;

use super::requests::{each, is_restored, reason, try_configs};
use crate::error::Error;
use crate::output::{say, some};
use crate::restore::{Options, Part};

const TOPICS_PER_REQUEST: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Configs {
    topics: Vec<Changed>,
    /// The changes that are left out, because they can delete records.
    withheld: Vec<Changed>,
    notes: Vec<String>,
    /// Why topics do not get their configs.
    problems: Vec<String>,
}

#[derive(Debug)]
struct Changed {
    name: String,
    saved_name: String,
    changes: Vec<Change>,
}

impl Configs {
    pub(super) async fn plan(
        options: &Options,
        point: Name,
        manifest: &Manifest,
        topics: &BTreeSet<String>,
        client: &mut Client,
    ) -> Result<Self, Error> {
        let mut plan = Self::default();
        Box::pin(plan.compare(options, manifest, topics, client)).await?;
        if options.only.contains(&Part::Configs) {
            Box::pin(plan.drop_refused(manifest, client)).await?;
        } else {
            Box::pin(plan.keep_suspended(point, client)).await?;
        }

        if !options.only.contains(&Part::Retention) {
            for Changed { name, saved_name, changes } in &mut plan.topics {
                let changes: Vec<Change> = changes.extract_if(.., |change| change.may_delete_records()).collect();
                if !changes.is_empty() {
                    plan.withheld.push(Changed { name: name.clone(), saved_name: saved_name.clone(), changes });
                }
            }
        }
        plan.topics.retain(|topic| !topic.changes.is_empty());
        Ok(plan)
    }

    /// Finds all differences.
    async fn compare(
        &mut self,
        options: &Options,
        manifest: &Manifest,
        topics: &BTreeSet<String>,
        client: &mut Client,
    ) -> Result<(), Error> {
        let saved_names: BTreeMap<&str, &str> = topics.iter().map(|it| (options.target_name(it), &**it)).collect();
        let names: Vec<&str> = saved_names.keys().copied().collect();
        let Some(first) = names.first() else { return Ok(()) };
        let defaults = try_configs(client, first, BTreeMap::new()).await.map(|it| it.configs).unwrap_or_default();
        let unfinished = client.operation("listRestores", Client::unfinished_restores).await?;

        let mut missing = Vec::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let attempt = async |client: &mut Client| configs::describe_topics(client, names, Detail::All).await;
            for result in client.operation("describeConfigs", attempt).await? {
                let Some((&name, &saved_name)) = saved_names.get_key_value(&*result.resource_name) else { continue };
                let saved = &manifest.topics[saved_name];
                match check(result.error_code, None) {
                    Err(error) if error.is(ResponseError::UnknownTopicOrPartition) => missing.push(name),
                    Err(error) => self.fail(name, &explained(&error, "DescribeConfigs")),
                    Ok(()) if unfinished.contains(name) => self.fail(name, "Its restore has not finished"),
                    // Such a point would remove all configs.
                    Ok(()) if saved.configs.is_empty() && saved.inherited.is_empty() => {
                        self.notes.push(format!("The point lacks the configs of {name}."));
                    }
                    Ok(()) => {
                        let changes = changes(saved, &values(&result.configs), &defaults);
                        self.topics.push(Changed { name: name.to_owned(), saved_name: saved_name.to_owned(), changes });
                    }
                }
            }
        }
        if !missing.is_empty() {
            self.notes.push(format!("The cluster lacks these topics, and --only creates none: {}.", some(missing)));
        }
        self.topics.retain(|topic| !topic.changes.is_empty());
        Ok(())
    }

    /// Leaves out the values that the cluster would refuse, such as a vendor's keys. One of them would fail all.
    async fn drop_refused(&mut self, manifest: &Manifest, client: &Client) -> Result<(), Error> {
        let call = async |client: &mut Client, topic: &Changed| -> Outcome<_> {
            let saved = &manifest.topics[&topic.saved_name];
            let all = saved.inherited.iter().chain(&saved.configs).map(|(key, value)| (key.clone(), value.clone()));
            Ok(try_configs(client, &topic.name, all.collect()).await)
        };
        let outcomes = each(client, "Checked topics", &self.topics, call).await?;

        for (Changed { name, changes, .. }, outcome) in self.topics.iter_mut().zip(outcomes) {
            let Ok(Some(status)) = outcome else { continue };
            for (key, reason) in &status.refused_configs {
                if let Some(index) = changes.iter().position(|change| change.key == *key) {
                    changes.remove(index);
                    self.notes.push(format!("Warning: {name} does not get its config {key}: {reason}"));
                }
            }
        }
        Ok(())
    }

    /// Keeps only the retentions that a restore of this point has turned off.
    async fn keep_suspended(&mut self, point: Name, client: &Client) -> Result<(), Error> {
        let mut topics = std::mem::take(&mut self.topics);
        topics.retain_mut(|topic| {
            topic.changes.retain(Change::resumes_retention);
            !topic.changes.is_empty()
        });
        let call = async |client: &mut Client, topic: &Changed| {
            is_restored(client, point, &topic.saved_name, &topic.name).await
        };
        let outcomes = each(client, "Checked topics", &topics, call).await?;

        let mut others = Vec::new();
        for (topic, outcome) in topics.into_iter().zip(outcomes) {
            match outcome {
                Ok(true) => self.topics.push(topic),
                Ok(false) => others.push(topic.name),
                Err(error) => self.fail(&topic.name, &reason(&error)),
            }
        }
        if !others.is_empty() {
            self.notes
                .push(format!("These are no restores of this point, so their retention stays off: {}.", some(others)));
        }
        if self.topics.is_empty() {
            self.notes
                .push("No restore of this point has a retention off. --point must name a restore's point.".into());
        }
        Ok(())
    }

    pub(super) fn has_work(&self) -> bool {
        !self.topics.is_empty()
    }

    pub(super) fn show(&self) {
        for topic in &self.topics {
            topic.show("Change");
        }
        if self.topics.iter().flat_map(|topic| &topic.changes).any(Change::may_delete_records) {
            say("Warning: the brokers will soon delete the records that the new values do not keep.");
        }
        for topic in &self.withheld {
            topic.show("Without --only configs,retention, do not change these");
        }
        self.notes.iter().chain(&self.problems).for_each(say);
    }

    /// Each topic gets all its changes or none.
    pub(super) async fn alter(&mut self, client: &Client) -> Result<(), Error> {
        let call = async |client: &mut Client, topic: &Changed| {
            let changes: Vec<_> = topic.changes.iter().map(|change| (change.key.as_str(), change.new.own())).collect();
            configs::alter(client, &Resource::topic(&topic.name), &changes).await
        };
        let topics = std::mem::take(&mut self.topics);
        for (topic, outcome) in topics.iter().zip(each(client, "Changed topics", &topics, call).await?) {
            if let Err(error) = outcome {
                self.fail(&topic.name, &explained(&error, "AlterConfigs"));
            }
        }
        Ok(())
    }

    pub(super) fn advice(&self, options: &Options) -> Vec<String> {
        let mut lines = self.problems.clone();
        if !lines.is_empty() {
            let mut parts = options.only.clone();
            parts.retain(|part| matches!(part, Part::Configs | Part::Retention));
            lines.push("When the cause is removed, run:".to_owned());
            lines.push(options.with_only(&parts).command().to_string());
        }
        if !self.withheld.is_empty() {
            let names = some(self.withheld.iter().map(|topic| &topic.name));
            lines.push(format!(
                "Saved configs of {names} are not set, because they may delete records. To set them, run:"
            ));
            lines.push(options.with_only(&[Part::Configs, Part::Retention]).command().to_string());
        }
        lines
    }

    fn fail(&mut self, topic: &str, reason: &str) {
        self.problems.push(format!("The configs of {topic} are not restored. {reason}."));
    }
}

impl Changed {
    fn show(&self, action: &str) {
        say(format_args!("{action} configs of the topic {}:", self.name));
        for change in &self.changes {
            let remark = if change.may_delete_records() { " (may delete records)" } else { "" };
            say(format_args!("    {}: {} -> {}{remark}", change.key, change.old, change.new));
        }
    }
}

fn values(entries: &[configs::Config]) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::new();
    for (key, config) in described(entries) {
        let value = config.value.to_owned();
        values.insert(key.to_owned(), if config.is_set { Value::Own(value) } else { Value::Inherited(Some(value)) });
    }
    values
}

fn explained(error: &milena_client::Error, permission: &str) -> String {
    if error.is(ResponseError::TopicAuthorizationFailed) {
        format!("You need the permission {permission} on the topic")
    } else {
        reason(error)
    }
}
