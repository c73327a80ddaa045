//! What the operator must still do after a restore.

use std::collections::BTreeSet;

use milena_backup::applications::{Application, Applications};
use milena_backup::manifest::Manifest;

use super::existing::deletions;
use super::settings::names::{saved_groups, select, selecting};
use super::{Options, Part};
use crate::error::Error;
use crate::output::some;

/// Lines about the saved ACLs and quotas that a restore of all topics leaves out. `options` name the point.
pub(super) fn left_out(options: &Options, manifest: &Manifest) -> Vec<String> {
    let acls = !options.acls && !options.no_acls && manifest.acls.as_ref().is_some_and(|acls| !acls.is_empty());
    let quotas = !options.quotas && manifest.quotas.as_ref().is_some_and(|quotas| !quotas.is_empty());
    let (what, parts): (_, &[Part]) = match (acls, quotas) {
        _ if !options.topics.is_empty() => return Vec::new(),
        (false, false) => return Vec::new(),
        (true, false) => ("ACLs", &[Part::Acls]),
        (false, true) => ("quotas", &[Part::Quotas]),
        (true, true) => ("ACLs and quotas", &[Part::Acls, Part::Quotas]),
    };
    // Before the topics open, the ACLs can still come first.
    let next = if options.dry_run {
        Options { acls: options.acls || acls, quotas: options.quotas || quotas, ..options.clone() }
    } else {
        options.for_whole_cluster(parts)
    };
    vec![format!("The point also has {what}. To restore them, run:"), next.command().to_string()]
}

/// Lines about the state of Kafka Streams that is newer than the `restored` topics. `options` name the point.
pub(super) fn streams(options: &Options, manifest: &Manifest, restored: &BTreeSet<&str>) -> Result<Vec<String>, Error> {
    // No application reads a copy.
    if options.new_name.is_some() {
        return Ok(Vec::new());
    }
    let groups = select("group", &saved_groups(manifest), &options.groups, &options.exclude_groups)?;
    let gets_offsets = |group: &str| !options.no_groups && groups.contains(group);
    let Applications { known, other_changelogs } = Applications::of(manifest, restored, gets_offsets);
    let mut lines: Vec<String> = known.iter().flat_map(|application| set_back(options, application)).collect();

    let mut owners: Vec<String> = known.into_iter().map(|application| application.id).collect();
    if !other_changelogs.is_empty() {
        owners.push(format!("the applications that write {}", some(&other_changelogs)));
    }
    if !owners.is_empty() {
        if !options.topics.is_empty() || !options.exclude_topics.is_empty() {
            lines.push(
                "An output topic that is not restored keeps the results from after the point, and gets results again \
                 for the input that is read again."
                    .to_owned(),
            );
        }
        lines.push(format!(
            "Before you start these Kafka Streams applications, delete their local state on every instance: {}. It is \
             the directory with the application.id in state.dir. It is newer than the point, and would make the results \
             wrong.",
            owners.join(", ")
        ));
    }
    Ok(lines)
}

/// The commands that bring the other parts of an application to the point.
fn set_back(options: &Options, application: &Application) -> Vec<String> {
    let Application { id, other_topics, other_inputs } = application;
    // A dry run must not follow a real deletion.
    let plain = Options { dry_run: false, ..options.for_whole_cluster(&[]) };
    let mut lines = Vec::new();
    if !other_topics.is_empty() {
        lines.push(format!(
            "The Kafka Streams application {id} has state in {}, which this restore leaves as it is. Keep the \
             application stopped, and restore that state from the same point:",
            some(other_topics)
        ));
        let names: Vec<&str> = other_topics.iter().map(String::as_str).collect();
        lines.extend(deletions(options, &names).iter().map(ToString::to_string));
        let restore = Options {
            topics: other_topics.clone(),
            no_acls: options.no_acls,
            no_schemas: options.no_schemas,
            allow_schema_conflicts: options.allow_schema_conflicts,
            replication_factor: options.replication_factor,
            ..plain.clone()
        };
        lines.push(restore.command().to_string());
    }
    if !other_inputs.is_empty() {
        lines.push(format!(
            "The Kafka Streams application {id} must read {} again from the point. Keep it stopped, and restore its \
             offsets:",
            some(other_inputs)
        ));
        let offsets =
            Options { topics: other_inputs.clone(), groups: vec![selecting(id)], only: vec![Part::Groups], ..plain };
        lines.push(offsets.command().to_string());
    }
    lines
}
