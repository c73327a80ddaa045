//! `kafka-consumer-groups.sh --describe`.

use std::collections::BTreeMap;

use milena_client::{
    Client, Node, TopicPartition,
    groups::Group,
    lag::{self, Progress},
};

use super::{KIND, failed};
use crate::{
    group_tools::{self, MISSING, assignment, error_text, or_missing},
    options::Options,
    shell::{End, Shell},
    table::padded,
};

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let mut groups = BTreeMap::new();
    for id in group_tools::chosen(client, KIND, options).await? {
        let group = group_tools::describe(client, KIND, &id).await;
        groups.insert(id, group.map_err(failed)?);
    }
    let verbose = options.has("verbose");
    for group in groups.values() {
        if options.has("members") {
            note(group, shell);
            shell.say(members(group, verbose));
        } else if options.has("state") {
            if note(group, shell) {
                let coordinator = group_tools::node(client, group.coordinator).await.map_err(failed)?;
                shell.say(state(group, coordinator.as_ref(), verbose));
            }
        } else {
            let entries = client.operation("listOffsets", async |client| lag::of_group(client, group).await).await;
            let entries = entries.map_err(failed)?;
            if note(group, shell) && !entries.is_empty() {
                shell.say(offsets(&group.id, &entries, verbose));
            }
        }
    }
    Ok(())
}

/// Prints a note if the group is dead, empty or rebalancing. Returns whether the group exists.
fn note(group: &Group, shell: &mut Shell) -> bool {
    let id = &group.id;
    match group.state.as_str() {
        "Dead" => {
            shell.say(error_text(&format!("Consumer group '{id}' does not exist.")));
            return false;
        }
        "Empty" => shell.complain(format_args!("\nConsumer group '{id}' has no active members.")),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            shell.complain(format_args!("\nWarning: Consumer group '{id}' is rebalancing."));
        }
        _ => {}
    }
    true
}

/// Member id, host and client id.
fn owner<'a>(row: &Progress<'a>) -> [&'a str; 3] {
    row.owner.map_or([MISSING; 3], |member| [&*member.id, &*member.host, &*member.client_id])
}

fn offsets(group: &str, rows: &[Progress<'_>], verbose: bool) -> String {
    let width = |text: fn(&Progress<'_>) -> usize| rows.iter().map(text).max().unwrap_or_default().max(15);
    let group_width = group.len().max(15);
    let topic_width = width(|row| row.partition.topic.len());
    let (id_width, host_width) = (width(|row| owner(row)[0].len()), width(|row| owner(row)[1].len()));
    let line = |group: &str, topic_partition: [&str; 2], epoch: &str, numbers: [&str; 3], owner: [&str; 3]| {
        let ([topic, partition], [current, end, lag], [id, host, client]) = (topic_partition, numbers, owner);
        let epoch = if verbose { format!("{epoch:<15} ") } else { String::new() };
        format!(
            "\n{group:<group_width$} {topic:<topic_width$} {partition:<10} {epoch}{current:<15} {end:<15} {lag:<15} \
             {id:<id_width$} {host:<host_width$} {client}"
        )
    };
    let numbers = ["CURRENT-OFFSET", "LOG-END-OFFSET", "LAG"];
    let mut text = line("GROUP", ["TOPIC", "PARTITION"], "LEADER-EPOCH", numbers, ["CONSUMER-ID", "HOST", "CLIENT-ID"]);
    for row in rows {
        let (topic, partition) = (&row.partition.topic, row.partition.partition.to_string());
        let current = row.committed.map(|committed| committed.offset);
        let lag = or_missing(row.lag());
        let epoch = or_missing(row.committed.and_then(|committed| committed.leader_epoch));
        let (current, end) = (or_missing(current), or_missing(row.end));
        text += &line(group, [topic, &partition], &epoch, [&current, &end, &lag], owner(row));
    }
    text
}

fn assigned(partitions: &[TopicPartition]) -> String {
    or_missing(Some(assignment(partitions)).filter(|text| !text.is_empty()))
}

fn members(group: &Group, verbose: bool) -> String {
    let with_instances = group.members.iter().any(|member| member.instance_id.is_some());
    let upgraded = |is| group.members.iter().any(|member| member.is_upgraded == Some(is));
    let with_upgrades = upgraded(true) && upgraded(false);
    let mut rows = vec![(
        ["GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", "#PARTITIONS"].map(str::to_owned),
        ["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT", "UPGRADED"].map(str::to_owned),
    )];
    rows.extend(group.members.iter().map(|member| {
        let target = member.target.as_ref();
        let epoch = or_missing(target.map(|(epoch, _)| epoch));
        (
            [
                group.id.clone(),
                member.id.clone(),
                member.instance_id.clone().unwrap_or_default(),
                member.host.clone(),
                member.client_id.clone(),
                member.partitions.len().to_string(),
            ],
            [
                epoch,
                assigned(&member.partitions),
                or_missing(group.epochs.map(|epochs| epochs.target_assignment)),
                target.map_or_else(|| MISSING.to_owned(), |(_, partitions)| assigned(partitions)),
                or_missing(member.is_upgraded),
            ],
        )
    }));
    // The headers do not widen their columns.
    let width = |column: usize, least: usize| {
        rows.iter().skip(1).map(|(row, _)| row[column].len()).max().unwrap_or_default().max(least)
    };
    let more_width =
        |column: usize| rows.iter().skip(1).map(|(_, more)| more[column].len()).max().unwrap_or_default().max(20);
    let widths = [width(0, 15), width(1, 15), width(2, 17), width(3, 15), width(4, 15), 15];
    let more_widths = [15, more_width(1), 15, more_width(3), 0];
    let line = |(row, more): &([String; 6], [String; 5])| {
        let shown = (0..6).filter(|column| *column != 2 || with_instances);
        let cells = shown.map(|column| padded(&row[column], widths[column]) + " ");
        let mut line = cells.collect::<Vec<_>>().concat();
        if verbose {
            let shown = if with_upgrades { 5 } else { 4 };
            let more: Vec<String> = (0..shown).map(|column| padded(&more[column], more_widths[column])).collect();
            line += &more.join(" ");
        }
        line
    };
    format!("\n{}", rows.iter().map(line).collect::<Vec<_>>().join("\n"))
}

fn state(group: &Group, coordinator: Option<&Node>, verbose: bool) -> String {
    let coordinator = group_tools::coordinator(group, coordinator, "  ");
    let (id_width, coordinator_width) = (group.id.len().max(15), coordinator.len().max(25));
    let line = |id: &str, coordinator: &str, assignor: &str, state: &str, epochs: [&str; 2], members: &str| {
        let epochs = if verbose { format!("{:<15} {:<25} ", epochs[0], epochs[1]) } else { String::new() };
        format!("\n{id:<id_width$} {coordinator:<coordinator_width$} {assignor:<20} {state:<20} {epochs}{members}")
    };
    let epochs = ["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"];
    let header = line("GROUP", "COORDINATOR (ID)", "ASSIGNMENT-STRATEGY", "STATE", epochs, "#MEMBERS");
    let assignor = if group.assignor.is_empty() { MISSING } else { &group.assignor };
    let epoch = or_missing(group.epochs.map(|epochs| epochs.group));
    let target_epoch = or_missing(group.epochs.map(|epochs| epochs.target_assignment));
    let members = group.members.len().to_string();
    header + &line(&group.id, &coordinator, assignor, &group.state, [&epoch, &target_epoch], &members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_client::{
        Address,
        groups::{Committed, Member},
    };

    fn group() -> Group {
        let member = |id: &str, partitions: &[i32]| Member {
            id: id.to_owned(),
            client_id: "client".to_owned(),
            host: "/127.0.0.1".to_owned(),
            partitions: partitions.iter().map(|partition| TopicPartition::new("t", *partition)).collect(),
            ..Member::default()
        };
        let members = vec![member("one", &[1]), member("two", &[3, 2])];
        Group { id: "g".to_owned(), coordinator: 1, state: "Stable".to_owned(), members, ..Group::default() }
    }

    #[test]
    fn a_row_has_the_owner_and_the_lag() {
        let committed = |offset| Committed { offset, leader_epoch: None };
        let offsets_of =
            BTreeMap::from([(TopicPartition::new("t", 0), committed(5)), (TopicPartition::new("t", 1), committed(6))]);
        let ends = BTreeMap::from([(TopicPartition::new("t", 0), 7), (TopicPartition::new("t", 2), 9)]);
        let text = offsets("g", &lag::combine(&group(), &offsets_of, &ends), false);
        let rows: Vec<Vec<&str>> = text.lines().skip(2).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0], ["g", "t", "2", "-", "9", "-", "two", "/127.0.0.1", "client"]);
        assert_eq!(rows[2], ["g", "t", "1", "6", "-", "-", "one", "/127.0.0.1", "client"]);
        assert_eq!(rows[3], ["g", "t", "0", "5", "7", "2", "-", "-", "-"]);
    }

    #[test]
    fn members_have_their_partitions() {
        let text = members(&group(), true);
        let row: Vec<&str> = text.lines().nth(3).unwrap().split_whitespace().collect();
        assert_eq!(row, ["g", "two", "/127.0.0.1", "client", "2", "-", "t:2,3", "-", "-"]);
        assert!(members(&group(), false).starts_with("\nGROUP           CONSUMER-ID     HOST "));
    }

    #[test]
    fn the_state_names_the_coordinator() {
        let address = Address { host: "kafka1".to_owned(), port: 9092 };
        let text = state(&group(), Some(&Node { id: 1, address, rack: None }), false);
        assert_eq!(
            text.lines().nth(2).unwrap(),
            "g               kafka1:9092  (1)          -                    Stable               2"
        );
    }
}
