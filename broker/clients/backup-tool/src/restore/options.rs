//! The options of `milena backup restore`, and the commands that its output advises.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use milena_backup::object::Name;
use milena_protocol::Timestamp;

use crate::options::{Cluster, CommandLine, time};
use crate::output;

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The value of `--store`.
    #[arg(skip)]
    pub(super) store: PathBuf,
    #[command(flatten)]
    pub(super) cluster: Cluster,
    /// Restore the newest point at or before this time, such as 2027-01-04T09:30Z; by default the newest point
    #[arg(long, value_name = "time", value_parser = time)]
    pub(super) at: Option<Timestamp>,
    /// Restore the point with this name
    #[arg(long, value_name = "name", conflicts_with = "at", value_parser = point_name)]
    pub(super) point: Option<Name>,
    /// The topics to restore, as regular expressions; by default all
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    pub(super) topics: Vec<String>,
    /// Do not restore these topics
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    pub(super) exclude_topics: Vec<String>,
    /// Give the one selected topic this name
    #[arg(long = "as", value_name = "topic", requires = "topics", conflicts_with_all = ["acls", "schemas"])]
    pub(super) new_name: Option<String>,
    /// Delete each selected topic that exists, in the same step; "milena topics --undelete" can bring it back
    #[arg(long, requires = "topics", conflicts_with = "only")]
    pub(super) replace: bool,
    /// Go on although a replaced topic cannot be kept
    #[arg(long, requires = "replace")]
    pub(super) accept_not_kept: bool,
    /// The groups whose offsets are restored, as regular expressions; by default all
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    pub(super) groups: Vec<String>,
    /// Do not restore the offsets of these groups
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    pub(super) exclude_groups: Vec<String>,
    /// Do not restore group offsets
    #[arg(long, conflicts_with_all = ["groups", "exclude_groups", "only"])]
    pub(super) no_groups: bool,
    /// Also create the saved ACLs that the cluster lacks, before any topic opens
    #[arg(long)]
    pub(super) acls: bool,
    /// Open the topics even if the cluster lacks saved ACLs that deny access to them
    #[arg(long, conflicts_with = "acls")]
    pub(super) no_acls: bool,
    /// Also set the saved quotas
    #[arg(long)]
    pub(super) quotas: bool,
    /// Fail if the point has no schemas; they are always restored if the cluster has none
    #[arg(long)]
    pub(super) schemas: bool,
    /// Do not restore the schemas, and do not compare them with those of the cluster
    #[arg(long, conflicts_with = "schemas")]
    pub(super) no_schemas: bool,
    /// Go on although saved schema ids may name other schemas in the cluster
    #[arg(long)]
    pub(super) allow_schema_conflicts: bool,
    /// Restore a topic without its schema validation if the cluster cannot validate it
    #[arg(long)]
    pub(super) allow_unvalidated: bool,
    /// Go on although the plan does not fit on the disks; the brokers still pause the restore before a disk is full
    #[arg(long)]
    pub(super) no_space_check: bool,
    /// By default the saved one, or the number of running brokers if that is smaller
    #[arg(long, value_name = "count", value_parser = clap::value_parser!(i16).range(1..))]
    pub(super) replication_factor: Option<i16>,
    /// Create no topic, and restore only this into a running cluster, after a confirmation
    #[arg(long, value_name = "part,…", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["acls", "quotas", "schemas", "replication_factor"])]
    pub(super) only: Vec<Part>,
    /// Do not ask for the confirmation of --only
    #[arg(long)]
    pub(super) yes: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// What `--only` restores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// Group offsets
    Groups,
    /// Topic configs
    Configs,
    /// The ACLs that the cluster lacks
    Acls,
    /// Client quotas
    Quotas,
    /// The retentions that a restore has turned off
    Retention,
}

impl Options {
    /// The command with these options. Change a clone to advise another command.
    pub(super) fn command(&self) -> CommandLine {
        let parts = self.only.iter().filter_map(Part::to_possible_value);
        let parts: Vec<String> = parts.map(|part| part.get_name().to_owned()).collect();
        let line = CommandLine::backup(&self.store, "restore")
            .cluster(&self.cluster)
            .optional("--at", self.at.map(output::time))
            .optional("--point", self.point)
            .list("--topics", &self.topics)
            .list("--exclude-topics", &self.exclude_topics)
            .optional("--as", self.new_name.as_ref())
            .list("--groups", &self.groups)
            .list("--exclude-groups", &self.exclude_groups)
            .optional("--replication-factor", self.replication_factor)
            .list("--only", &parts);
        let flags = [
            ("--replace", self.replace),
            ("--accept-not-kept", self.accept_not_kept),
            ("--no-groups", self.no_groups),
            ("--acls", self.acls),
            ("--no-acls", self.no_acls),
            ("--quotas", self.quotas),
            ("--schemas", self.schemas),
            ("--no-schemas", self.no_schemas),
            ("--allow-schema-conflicts", self.allow_schema_conflicts),
            ("--allow-unvalidated", self.allow_unvalidated),
            ("--no-space-check", self.no_space_check),
            ("--yes", self.yes),
            ("--dry-run", self.dry_run),
        ];
        flags.into_iter().filter(|(_, is_set)| *is_set).fold(line, |line, (flag, _)| line.flag(flag))
    }

    /// The same options with this point, so that a running backup does not change their meaning.
    pub(super) fn at_point(&self, point: Name) -> Self {
        Self { at: None, point: Some(point), ..self.clone() }
    }

    /// The options that restore only these parts, with the same point and selection.
    pub(super) fn with_only(&self, parts: &[Part]) -> Self {
        Self {
            only: parts.to_vec(),
            replace: false,
            accept_not_kept: false,
            no_groups: false,
            acls: false,
            no_acls: false,
            quotas: false,
            schemas: false,
            no_schemas: false,
            allow_schema_conflicts: false,
            allow_unvalidated: false,
            no_space_check: false,
            replication_factor: None,
            ..self.clone()
        }
    }

    /// As [`Self::with_only`], without a selection.
    pub(super) fn for_whole_cluster(&self, parts: &[Part]) -> Self {
        Self {
            topics: Vec::new(),
            exclude_topics: Vec::new(),
            new_name: None,
            groups: Vec::new(),
            exclude_groups: Vec::new(),
            ..self.with_only(parts)
        }
    }

    /// The name of a saved topic in the cluster.
    pub(super) fn target_name<'a>(&'a self, topic: &'a str) -> &'a str {
        self.new_name.as_deref().unwrap_or(topic)
    }
}

fn point_name(text: &str) -> Result<Name, String> {
    Name::parse(text).ok_or_else(|| "expected a name that milena backup list prints".to_owned())
}
