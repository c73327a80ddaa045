//! What the tools for consumer groups, share groups and streams groups have in common.

pub(crate) mod deletion;
pub(crate) mod reset;

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::list_groups_response::ListedGroup;
use milena_client::{
    Client, Error, GroupKind, Node, TopicPartition,
    groups::{self, Group},
};

use crate::{
    java,
    options::Options,
    shell::{End, Shell},
    table::columns,
};

/// The placeholder for a missing value in a table.
pub(crate) const MISSING: &str = "-";

/// The options that select the view of `--describe`, for every kind of group.
pub(crate) const VIEWS: &[&str] = &["members", "offsets", "state"];

/// Creates a client that uses `--timeout` for each operation.
pub(crate) fn client(options: &Options, shell: &Shell) -> Result<Client, End> {
    let mut client = shell.client(options)?;
    client.set_operation_timeout(options.parsed("timeout")?.unwrap_or(30_000));
    Ok(client)
}

/// Checks the options that select the view of `--describe`.
pub(crate) fn check_views(options: &Options, views: &[&str]) -> Result<(), End> {
    if !options.has("describe") {
        return Ok(());
    }
    if views.iter().filter(|view| options.has(view)).count() > 1 {
        let views = views.join("], [");
        return Err(options.usage(format!("Option [describe] takes at most one of these options: [{views}]")));
    }
    if options.value("state")?.is_some() {
        return Err(options.usage("Option [describe] does not take a value for [state]"));
    }
    Ok(())
}

/// Refuses the options of `--describe` with another action. The tool for consumer groups ignores them.
pub(crate) fn check_available(options: &Options, views: &[&str]) -> Result<(), End> {
    let is_available = |name: &str| options.has("describe") || name == "state" && options.has("list");
    let views = views.iter().copied().chain(["verbose"]);
    let refused: Vec<&str> = views.filter(|name| options.has(name) && !is_available(name)).collect();
    if refused.is_empty() {
        return Ok(());
    }
    Err(End::failed(format!(
        "Option(s) [{}] are unavailable given other options on the command line",
        refused.join(", ")
    )))
}

/// Refuses `action` without one of `needed`.
pub(crate) fn requires_one_of(options: &Options, action: &str, needed: &[&str]) -> Result<(), End> {
    if !options.has(action) || needed.iter().any(|name| options.has(name)) {
        return Ok(());
    }
    let mut needed = needed.to_vec();
    needed.sort_unstable();
    Err(options.usage(format!("Option [{action}] takes one of these options: [{}]", needed.join("], ["))))
}

/// Formats a broker's error as Kafka's tool does. Only the tool for streams groups exits with code 1.
pub(crate) fn failed(kind: GroupKind, reason: &str) -> End {
    let text = error_text(&format!("Executing {} group command failed due to {reason}", kind.name()));
    if kind == GroupKind::Streams { End::failed_aloud(text) } else { End::said(text) }
}

pub(crate) fn error_text(message: &str) -> String {
    format!("\nError: {message}")
}

/// The groups of `--group` or `--all-groups`.
pub(crate) async fn chosen(client: &mut Client, kind: GroupKind, options: &Options) -> Result<Vec<String>, End> {
    if !options.has("all-groups") {
        return Ok(options.values("group").into_iter().map(str::to_owned).collect());
    }
    Ok(list(client, kind, &[], &[]).await?.into_iter().map(|group| group.group_id.to_string()).collect())
}

/// The groups of a kind. `types` chooses among consumer groups.
pub(crate) async fn list(
    client: &mut Client,
    kind: GroupKind,
    states: &[&str],
    types: &[&str],
) -> Result<Vec<ListedGroup>, End> {
    let types = match kind {
        GroupKind::Consumer => types,
        GroupKind::Share => &["Share"],
        GroupKind::Streams => &["Streams"],
    };
    let listed = client.operation("listGroups", async |client| groups::list(client, states, types).await).await;
    // Kafka's tool for share groups names the class of an error only when it selects by state.
    let has_class = kind != GroupKind::Share || !states.is_empty();
    let reason = |error: Error| if has_class { error.with_class() } else { error.message };
    let mut listed = listed.map_err(|error| failed(kind, &reason(error)))?;
    listed.retain(|group| kind != GroupKind::Consumer || ["", "consumer"].contains(&&*group.protocol_type));
    Ok(listed)
}

/// `--list` for share groups and streams groups.
pub(crate) async fn print_list(
    client: &mut Client,
    kind: GroupKind,
    states: &[&str],
    options: &Options,
    shell: &mut Shell,
) -> Result<(), End> {
    let listed = list(client, kind, &known(options, "state", states)?, &[]).await?;
    if options.has("state") {
        let rows = listed.iter().map(|group| vec![group.group_id.to_string(), group.group_state.to_string()]);
        shell.say(columns(&[("GROUP", 15), ("STATE", 0)], rows));
    } else {
        for group in &listed {
            shell.say(&*group.group_id);
        }
    }
    Ok(())
}

/// Parses a comma-separated option, and returns its values in the spelling of `valid`.
pub(crate) fn known<'a>(options: &Options, option: &str, valid: &[&'a str]) -> Result<Vec<&'a str>, End> {
    let Some(list) = options.value(option)?.filter(|list| !list.is_empty()) else { return Ok(Vec::new()) };
    let known = |word: &str| valid.iter().find(|valid| valid.eq_ignore_ascii_case(word.trim())).copied();
    java::split(list, ',').map(known).collect::<Option<_>>().ok_or_else(|| {
        let what = if option == "type" { "types" } else { option };
        options.usage(format!("Invalid {what} list '{list}'. Valid {what} are: {}", valid.join(", ")))
    })
}

pub(crate) async fn describe(client: &mut Client, kind: GroupKind, id: &str) -> Result<Group, Error> {
    let name = match kind {
        GroupKind::Consumer => "describeConsumerGroups",
        GroupKind::Share => "describeShareGroups",
        GroupKind::Streams => "describeStreamsGroups",
    };
    client.operation(name, async |client| Box::pin(kind.describe(client, id)).await).await
}

/// The node of this id, if it is alive.
pub(crate) async fn node(client: &mut Client, id: i32) -> Result<Option<Node>, Error> {
    client.operation("describeCluster", async |client| Ok(client.cluster().await?.nodes.get(&id).cloned())).await
}

/// The address and the id of a group's coordinator, with `gap` between them.
pub(crate) fn coordinator(group: &Group, node: Option<&Node>, gap: &str) -> String {
    let address = node.map(|node| format!("{}:{}{gap}", node.address.host, node.address.port));
    format!("{}({})", address.unwrap_or_default(), group.coordinator)
}

/// The id, the coordinator, the state, the two epochs and the number of members.
pub(crate) fn state_row(group: &Group, node: Option<&Node>, gap: &str) -> Vec<String> {
    vec![
        group.id.clone(),
        coordinator(group, node, gap),
        group.state.clone(),
        or_missing(group.epochs.map(|epochs| epochs.group)),
        or_missing(group.epochs.map(|epochs| epochs.target_assignment)),
        group.members.len().to_string(),
    ]
}

pub(crate) fn or_missing(value: Option<impl ToString>) -> String {
    value.map_or_else(|| MISSING.to_owned(), |value| value.to_string())
}

/// Partitions as `a:0,1;b:0`.
pub(crate) fn assignment(partitions: &[TopicPartition]) -> String {
    let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().insert(partition.partition);
    }
    let topic = |(topic, partitions): (&str, BTreeSet<i32>)| {
        let partitions = partitions.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        format!("{topic}:{partitions}")
    };
    topics.into_iter().map(topic).collect::<Vec<_>>().join(";")
}
