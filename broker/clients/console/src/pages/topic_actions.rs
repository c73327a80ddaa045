//! Creates, grows, empties and deletes topics.

use std::collections::BTreeMap;

use futures_util::future::join;
use maud::{Markup, html};
use milena_client::{deleted_topics::Removal, timestamp};

use super::{Outcome, deleted_topics::removed_bytes};
use crate::{
    form::Form,
    kafka::{
        cluster::{Layout, Topic},
        topics,
    },
    view::{
        self,
        text::{Text, count, counted},
    },
    visit::{Visit, link},
};

const PARTITIONS_MAX: i64 = 100_000;
const CONFIGS_MAX: usize = 100;

pub(super) async fn create(visit: &Visit<'_>) -> Outcome {
    let mut form = Form::new(visit, "Create a topic", "./topics");
    let name = form.required("topic", "Name", "");
    let is_legal = name.len() <= 249 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    form.require("topic", is_legal, "Use at most 249 letters, digits, dots, dashes and underscores.");
    let partitions = form.number("partitions", "Partitions", 1..=PARTITIONS_MAX, "");
    form.hint("Leave empty for the broker's default.");
    let replicas = form.number("replicas", "Replication factor", 1..=i16::MAX.into(), "");
    form.hint("Leave empty for the broker's default.");
    let lines = form.area("configs", "Configs");
    form.hint("One on each line, such as retention.ms=86400000.");
    let lines: Vec<&str> = lines.lines().map(str::trim).filter(|line| !line.is_empty()).take(CONFIGS_MAX + 1).collect();
    let configs: Vec<(&str, &str)> = lines.iter().filter_map(|line| line.split_once('=')).collect();
    form.require("configs", configs.len() == lines.len(), "Write each line as key=value.");
    form.require("configs", lines.len() <= CONFIGS_MAX, "There are too many configs.");

    let numbers = [("--partitions", partitions), ("--replication-factor", replicas)];
    let numbers = numbers.map(|(option, number)| (option, number.map(|number| number.to_string())));
    let mut arguments = vec!["--create", "--topic", &name];
    arguments.extend(numbers.iter().filter_map(|(option, number)| Some([*option, number.as_deref()?])).flatten());
    arguments.extend(lines.iter().flat_map(|line| ["--config", line]));
    form.command("topics", &arguments);

    if form.is_ready() {
        let create = async |client: &mut _| topics::create(client, &name, partitions, replicas, &configs).await;
        match visit.change(&format!("create topic {name}"), create).await {
            Ok(()) => return Ok(form.done("./topics")),
            Err(error) if error.class.ends_with("InvalidPartitionsException") => form.refuse("partitions", &error),
            Err(error) if error.class.ends_with("InvalidReplicationFactorException") => form.refuse("replicas", &error),
            Err(error) if error.class.ends_with("InvalidConfigurationException") => form.refuse("configs", &error),
            Err(error) => form.refuse("topic", &error),
        }
    }
    Ok(form.show("Create"))
}

pub(super) async fn add_partitions(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    let now = Layout::of_topic(visit.pool(), name).await?.1.partitions.len() as i64;
    let back = link("topic", &[("name", name), ("tab", "partitions")]);

    let mut form = Form::new(visit, format!("Add partitions to {name}"), &back);
    let total = form.number("total", "Total partitions", now + 1..=PARTITIONS_MAX, &(now + 1).to_string());
    form.require("total", total.is_some(), "Enter a number.");
    let total = total.unwrap_or(now);
    form.effect(html! {
        p.notice.warn { "The topic has " (counted(now, "partition")) ". "
            "Partitions cannot be removed, and most keys will go to a different partition than before." }
    });
    form.confirm(name);
    form.command("topics", &["--alter", "--topic", &as_pattern(name), "--partitions", &total.to_string()]);

    if form.is_ready() {
        let add = async |client: &mut _| topics::add_partitions(client, name, total as i32).await;
        match visit.change(&format!("give topic {name} {total} partitions"), add).await {
            Ok(()) => return Ok(form.done(&back)),
            Err(error) => form.refuse("total", &error),
        }
    }
    Ok(form.show("Add"))
}

pub(super) async fn delete_records(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    let (_, topic) = Layout::of_topic(visit.pool(), name).await?;
    let (starts, ends) = bounds(visit, &topic).await;
    let back = link("topic", &[("name", name)]);

    let mut form = Form::new(visit, format!("Delete records of {name}"), &back);
    let partition = partition_field(&mut form, &topic);
    form.hint("Leave empty for all partitions.");
    let before = form.number("before", "Before offset", 0..=i64::MAX, "");
    form.hint("Leave empty for all records.");
    let chosen = topic.partitions.keys().filter(|index| partition.is_none_or(|partition| partition == **index));
    let cut = |index: &i32| Some((*index, (*ends.get(index)?).min(before.unwrap_or(i64::MAX))));
    let cuts: Option<BTreeMap<i32, i64>> = chosen.map(cut).collect();
    form.require("partition", cuts.is_some(), "A partition has no reachable leader.");
    let mut cuts = cuts.unwrap_or_default();
    form.depends_on((topic.id, cuts.keys().collect::<Vec<_>>()));
    form.pin(cuts.values_mut().collect());

    let lost = |(index, cut): (&i32, &i64)| cut.saturating_sub(starts.get(index).copied().unwrap_or_default()).max(0);
    let all = cuts.iter().map(lost).fold(0, i64::saturating_add);
    let listed: Vec<_> = cuts.iter().collect();
    let (shown, more) = view::first(&listed);
    let rows = html! {
        @for cut in shown { tr { td { (cut.0) } td.number { (count(*cut.1)) } td.number { (count(lost(*cut))) } } }
    };
    if form.is_valid() {
        let removed = Box::pin(removed_bytes(visit, name, Removal::Before(cuts.clone().into_iter().collect()))).await;
        form.effect(html! {
            p.notice.bad { "This permanently deletes " (counted(all, "record")) "." (removed) }
            (view::table(&["Partition", ">New first offset", ">Deleted"], rows, Markup::default())) (more)
        });
        let entries =
            cuts.iter().map(|(index, cut)| format!(r#"{{"topic":"{name}","partition":{index},"offset":{cut}}}"#));
        form.command("delete-records", &["--offset-json-file", "/dev/stdin"]);
        form.pipe(&format!(r#"{{"partitions":[{}]}}"#, entries.collect::<Vec<_>>().join(",")));
    }
    form.confirm(name);

    if form.is_ready() {
        let delete = async |client: &mut _| topics::delete_records(client, &topic, &cuts).await;
        match visit.change(&format!("delete {all} records of topic {name}"), delete).await {
            Ok(()) => return Ok(form.done(&back)),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete records"))
}

pub(super) async fn delete(visit: &Visit<'_>) -> Outcome {
    let name = visit.text("name");
    let (_, topic) = Layout::of_topic(visit.pool(), name).await?;
    let (starts, ends) = bounds(visit, &topic).await;
    let records = |index: &i32| Some(i128::from(*ends.get(index)?) - i128::from(*starts.get(index)?));
    let records: Option<i128> = topic.partitions.keys().map(records).sum();

    let mut form = Form::new(visit, format!("Delete {name}"), link("topic", &[("name", name)]));
    form.effect(html! {
        p.notice.bad {
            "This deletes " (Text(name)) " with " (counted(topic.partitions.len(), "partition")) ", "
            (records.map_or_else(|| "all records".to_owned(), |records| counted(records, "record")))
            " and the offsets that groups have committed for it. That is permanent, unless the cluster keeps the topic."
        }
    });
    form.depends_on(topic.id);
    form.confirm(name);
    form.command("topics", &["--delete", "--topic", &as_pattern(name)]);

    if form.is_ready() {
        match visit.change(&format!("delete topic {name}"), async |client| topics::delete(client, name).await).await {
            Ok(()) => return Ok(form.done("./topics")),
            Err(error) => form.refuse("", &error),
        }
    }
    Ok(form.show("Delete topic"))
}

/// Adds an optional field for a partition of the topic, and returns its value.
pub(super) fn partition_field(form: &mut Form<'_>, topic: &Topic) -> Option<i32> {
    form.number("partition", "Partition", 0..=topic.partitions.len() as i64 - 1, "").map(|index| index as i32)
}

/// `milena topics` takes a regular expression.
fn as_pattern(name: &str) -> String {
    name.replace('.', r"\.")
}

async fn bounds(visit: &Visit<'_>, topic: &Topic) -> (BTreeMap<i32, i64>, BTreeMap<i32, i64>) {
    join(topic.offsets(visit.pool(), timestamp::EARLIEST), topic.offsets(visit.pool(), timestamp::LATEST)).await
}
