//! The refusal of topics that exist, with the commands that lead on.

use milena_backup::manifest::Manifest;
use milena_client::{Client, Topics};
use milena_protocol::kafka_uuid;

use super::denials::lacks_denial;
use super::{Options, Part};
use crate::error::Error;
use crate::options::{CommandLine, exactly};
use crate::output::some;

/// Maximum topics in one command, so that a shell accepts the line.
const NAMES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 249;

/// Selected topics that the cluster has already.
pub(super) struct Existing<'a> {
    /// These name the point, because the deletion of a topic changes the newest one.
    pub(super) options: &'a Options,
    pub(super) manifest: &'a Manifest,
    /// The names in the point. There is at least one.
    pub(super) topics: Vec<&'a str>,
    /// Whether other topics are selected too.
    pub(super) has_others: bool,
    /// Whether a finished restore of this point has created them.
    pub(super) are_restored: bool,
}

impl Existing<'_> {
    pub(super) async fn refusal(&self, client: &mut Client) -> Error {
        match client.operation("metadata", async |client| client.topics(None, false).await).await {
            Ok(present) => self.advise(&present),
            Err(error) => error.into(),
        }
    }

    fn advise(&self, present: &Topics) -> Error {
        let options = self.options;
        let names: Vec<&str> = self.topics.iter().map(|topic| options.target_name(topic)).collect();
        let subject = if names.len() == 1 { "topic" } else { "topics" };
        let verb = if names.len() == 1 { "exists" } else { "exist" };
        let origin = if self.are_restored { ", from a finished restore of this point" } else { "" };
        let mut error =
            Error::refused(format_args!("The {subject} {} already {verb}{origin}. Nothing was changed.", some(&names)));

        let wanted = [(Part::Acls, options.acls), (Part::Quotas, options.quotas)];
        let parts: Vec<Part> = wanted.into_iter().filter(|(_, is_wanted)| *is_wanted).map(|(part, _)| part).collect();
        if !parts.is_empty() {
            error = error.line("To restore only the ACLs or quotas, and no topic, run:");
            error = error.line(options.for_whole_cluster(&parts).command());
        }
        if !options.groups.is_empty() {
            error = error.line("To restore only the group offsets, stop the consumers, and run:");
            error = error.line(options.with_only(&[Part::Groups]).command());
        } else if parts.is_empty() {
            error = error.line("To restore only group offsets, configs, ACLs or quotas, use --only.");
        }

        if let Some(beside) = self.beside(present) {
            error = error.line(format_args!("To keep {}, and restore it under another name, run:", names[0]));
            error = error.line(beside.command());
        } else {
            error = error.line(format_args!(
                "To keep {}, add its saved DENY ACLs for another name, and restore it under that name with --as.",
                names[0]
            ));
        }
        if self.has_others && names.len() <= NAMES_MAX {
            let mut others = options.clone();
            others.exclude_topics.extend(self.topics.iter().map(|topic| (*topic).to_owned()));
            error = error.line("To restore only the other topics, run:").line(others.command());
        }

        // Only an operator who has named a topic is told to delete the original, or its finished restore.
        let is_original = |topic: &&str| match present.get(*topic) {
            Some(Ok(present)) => kafka_uuid::encode(present.id) == self.manifest.topics[*topic].id,
            _ => false,
        };
        if options.topics.is_empty() && (self.are_restored || self.topics.iter().any(is_original)) {
            return error.line("To replace topics, select them with --topics.");
        }
        // A restore never replaces its own topic.
        if origin.is_empty() {
            error = error.line("With --topics, --replace deletes and restores in one step.");
        }
        error = error.line(format_args!(
            "To replace the {subject}, first stop all producers and consumers: a running client creates a deleted topic \
             again. The deletion removes all present records, including those written after the point:"
        ));
        let restore = Options { dry_run: false, ..options.clone() };
        deletions(options, &names).into_iter().fold(error, Error::line).line(restore.command())
    }

    /// The options that restore the first topic under a free name. `None` if a saved DENY might not cover that name.
    fn beside(&self, present: &Topics) -> Option<Options> {
        let topic = self.topics[0];
        let stem = topic.get(..NAME_BYTES_MAX - 20).unwrap_or(topic);
        let name =
            |number: usize| if number == 1 { format!("{stem}.restored") } else { format!("{stem}.restored-{number}") };
        let name = (1..=present.len() + 1).map(name).find(|name| !present.contains_key(name))?;
        let saved = self.manifest.acls.as_deref().unwrap_or_default();
        if lacks_denial(saved, topic, saved, &name) || (self.options.acls && lacks_denial(saved, topic, &[], &name)) {
            return None;
        }
        Some(Options {
            topics: vec![topic.to_owned()],
            exclude_topics: Vec::new(),
            new_name: Some(name),
            replace: false,
            accept_not_kept: false,
            acls: false,
            quotas: false,
            schemas: false,
            ..self.options.clone()
        })
    }
}

/// The commands that delete these topics.
pub(super) fn deletions(options: &Options, topics: &[&str]) -> Vec<CommandLine> {
    let command = |topics: &[&str]| {
        let names: Vec<String> = topics.iter().copied().map(exactly).collect();
        CommandLine::tool("topics", &options.cluster).flag("--delete --if-exists").option("--topic", names.join("|"))
    };
    topics.chunks(NAMES_MAX).map(command).collect()
}
