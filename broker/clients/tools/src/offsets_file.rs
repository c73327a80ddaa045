//! The CSV file of `--reset-offsets --export` and `--from-file`.

use std::{collections::BTreeMap, fs};

use milena_client::TopicPartition;

use crate::{
    csv::{self, quoted},
    shell::End,
};

/// Offsets by group and partition.
pub(crate) type Plan = BTreeMap<String, BTreeMap<TopicPartition, i64>>;

/// A row of the file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// The file and the line, for messages.
    pub(crate) location: String,
    pub(crate) group: String,
    pub(crate) partition: TopicPartition,
    pub(crate) offset: i64,
}

/// Lines `topic,partition,offset`, or `group,topic,partition,offset` if there are several groups.
pub(crate) fn export(plan: &Plan, is_of_one_group: bool) -> String {
    let rows = plan.iter().flat_map(|(group, offsets)| {
        offsets.iter().map(move |(TopicPartition { topic, partition }, offset)| {
            let group = if is_of_one_group { String::new() } else { quoted(group) + "," };
            format!("{group}{},{partition},{offset}\n", quoted(topic))
        })
    });
    rows.collect()
}

/// A warning for each exported group name that other programs misread. Any client can choose such a name.
pub(crate) fn warnings(plan: &Plan) -> impl Iterator<Item = String> {
    plan.iter().filter(|(_, offsets)| !offsets.is_empty()).filter_map(|(group, _)| {
        let risk = if csv::is_formula(group) {
            "a spreadsheet would run the name as a formula"
        } else {
            group.contains('\n').then_some("Kafka's own tool cannot read a line break in a group name")?
        };
        Some(format!("WARN The file contains the group {group:?}: {risk}"))
    })
}

/// Reads a file. Rows without a group are allowed if `groups` has only one.
pub(crate) fn read(path: &str, groups: &[String]) -> Result<Vec<Row>, End> {
    let bytes = fs::read(path).map_err(|error| End::failed(format!("{path}: {error}")))?;
    parse(path, &String::from_utf8_lossy(&bytes), groups)
}

fn parse(path: &str, text: &str, groups: &[String]) -> Result<Vec<Row>, End> {
    let location = |line| format!("{path}, line {line}");
    let rows =
        csv::rows(text).map_err(|line| End::failed(format!("{}: a quote is misplaced or missing", location(line))))?;
    let row = |(line, mut fields): (usize, Vec<String>)| {
        let location = location(line);
        let wrong = |what| End::failed(format!("{location}: {what}"));
        fields.pop_if(|last| last.is_empty());
        let (([topic, partition, offset], [group]) | ([group, topic, partition, offset], _)) = (&fields[..], groups)
        else {
            let columns = if groups.len() == 1 { "topic,partition,offset" } else { "group,topic,partition,offset" };
            return Err(wrong(format!("expected {columns}, but found {fields:?}")));
        };
        let no_number = |name, text| wrong(format!("the {name} {text:?} of topic {topic} is not a number"));
        let partition = partition.trim().parse().map_err(|_| no_number("partition", partition))?;
        let offset = offset.trim().parse().map_err(|_| no_number("offset", offset))?;
        Ok(Row { location, group: group.clone(), partition: TopicPartition::new(topic, partition), offset })
    };
    rows.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(text: &str, groups: &[&str]) -> Result<Plan, End> {
        let mut plan = Plan::new();
        for row in parse("a.csv", text, &groups.iter().map(ToString::to_string).collect::<Vec<_>>())? {
            plan.entry(row.group).or_default().insert(row.partition, row.offset);
        }
        Ok(plan)
    }

    #[test]
    fn a_plan_is_exported_and_read_again() {
        let offsets = BTreeMap::from([(TopicPartition::new("a", 0), 5), (TopicPartition::new("a", 1), 7)]);
        let one = Plan::from([("g".to_owned(), offsets.clone())]);
        assert_eq!(export(&one, true), "a,0,5\na,1,7\n");
        assert_eq!(plan(&export(&one, true), &["g"]), Ok(one));

        let several = Plan::from(["g", "g\nh", "=1+1"].map(|group| (group.to_owned(), offsets.clone())));
        assert_eq!(plan(&export(&several, false), &[]).as_ref(), Ok(&several));
        let expected = [
            "WARN The file contains the group \"=1+1\": a spreadsheet would run the name as a formula",
            "WARN The file contains the group \"g\\nh\": Kafka's own tool cannot read a line break in a group name",
        ];
        assert_eq!(warnings(&several).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn an_error_names_the_file_the_line_and_the_topic() {
        let error = |text| plan(text, &["g"]).unwrap_err().stderr;
        assert_eq!(error("a,0,1\n\nb,0"), r#"a.csv, line 3: expected topic,partition,offset, but found ["b", "0"]"#);
        assert_eq!(error("a,0,x"), r#"a.csv, line 1: the offset "x" of topic a is not a number"#);
    }

    #[test]
    fn files_are_read_as_kafka_reads_them() {
        crate::accepted::check("offsets-file", |text| {
            let rows = plan(text, &["g"]).ok()?.into_iter().flat_map(|(group, offsets)| {
                offsets.into_iter().map(move |(partition, offset)| format!("{group} {partition} {offset}"))
            });
            Some(rows.collect())
        });
    }
}
