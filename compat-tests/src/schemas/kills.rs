//! Three nodes register and delete at once while one is killed. One id never names two schemas, and every answer stays true.

use std::{collections::BTreeMap, sync::mpsc, thread};

use serde_json::{Value, json};

use super::registry::{Registry, SCHEMAS, avro, id_in};
use crate::{
    Outcome,
    mirroring::{program::tool, topics},
    moving::site::{Side, Site},
    testbed::nodes::until,
    zookeeper::setup::require,
};

/// Registrations of each writer in a round.
const REGISTRATIONS: usize = 24;
/// The kill follows this many answers of a round.
const ANSWERS_BEFORE_KILL: usize = 12;

/// A registration that was answered.
#[derive(Debug)]
struct Answer {
    subject: String,
    /// The name of its Avro record. Each schema has another one.
    name: String,
    id: i64,
    is_erased: bool,
}

pub(super) fn run(site: &mut Site, registries: &[Registry], rounds: usize) -> Outcome {
    registries[0].send("PUT", "/config", &json!({"compatibility": "NONE"}))?;
    site.until_whole(&[SCHEMAS])?;
    let mut answers = Vec::new();
    for round in 0..rounds {
        answers.extend(kill_under_load(site, registries, round)?);
    }

    let highest = erase_highest_id(site, &registries[0])?;
    answers.push(Answer { subject: "highest".to_owned(), name: "Highest".to_owned(), id: highest, is_erased: true });
    let ids = site.all();
    site.stop(&ids)?;
    site.start(Side::Milena, &ids)?;
    let id = registries[1].register("last", "Last")?;
    answers.push(Answer { subject: "last".to_owned(), name: "Last".to_owned(), id, is_erased: false });

    let mut by_id = BTreeMap::new();
    for answer in &answers {
        let first = *by_id.entry(answer.id).or_insert(answer);
        require(first.name == answer.name, &format!("an id names one schema: {first:?} and {answer:?}"))?;
        registries.iter().try_for_each(|registry| require_stays(registry, answer))?;
    }
    Ok(())
}

/// Kills the leader of the topic in even rounds, and a follower in odd ones. Starts it again when the writers are done.
fn kill_under_load(site: &mut Site, registries: &[Registry], round: usize) -> Outcome<Vec<Answer>> {
    let leader = usize::try_from(topics::describe(site, SCHEMAS)?.topics[0].partitions[0].leader_id.0)?;
    let victim = if round.is_multiple_of(2) { leader } else { leader % registries.len() + 1 };

    let (sender, receiver) = mpsc::channel();
    let mut answers = Vec::new();
    thread::scope(|scope| {
        for writer in 0..registries.len() {
            let sender = sender.clone();
            scope.spawn(move || {
                for number in 0..REGISTRATIONS {
                    if sender.send(write(registries, round, writer, number)).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        // An error drops the receiver, which ends the writers.
        receiver.into_iter().try_for_each(|answer| -> Outcome {
            answers.push(answer?);
            if answers.len() == ANSWERS_BEFORE_KILL { site.kill(&[victim]) } else { Ok(()) }
        })
    })?;
    site.start(Side::Milena, &[victim])?;
    Ok(answers)
}

/// Registers one schema. Writers compete for ids, for the versions of one subject, and for the same schema.
fn write(registries: &[Registry], round: usize, writer: usize, number: usize) -> Outcome<Answer> {
    let (own, same) = (format!("R{round}_{number}_{writer}"), format!("R{round}_{number}"));
    let (subject, name, is_erased) = match number % 4 {
        0 => (own.clone(), own, false),
        1 => ("shared".to_owned(), own, false),
        2 => (same.clone(), same, false),
        _ => (own.clone(), own, true),
    };
    let schema = avro(&name);
    let path = format!("/subjects/{subject}/versions");
    let id = id_in(&ask(registries, writer, "POST", &path, &json!({"schema": schema}))?.1)?;

    // A consumer may ask another node at once.
    let (_, found) = ask(registries, writer + 1, "GET", &format!("/schemas/ids/{id}"), &Value::Null)?;
    require(found["schema"] == schema, &format!("another node has {name} under the id {id}, not {found}"))?;

    if is_erased {
        for query in ["", "?permanent=true"] {
            // An attempt without an answer may have deleted it.
            let (status, answer) =
                ask(registries, writer, "DELETE", &format!("/subjects/{subject}{query}"), &Value::Null)?;
            require(matches!(status, 200 | 404), &format!("{subject}{query} is deleted, not {answer}"))?;
        }
    }
    Ok(Answer { subject, name, id, is_erased })
}

/// Asks the nodes in turn until one answers.
fn ask(registries: &[Registry], first: usize, method: &str, path: &str, body: &Value) -> Outcome<(u16, Value)> {
    let mut node = first;
    until(&format!("{method} {path}"), || {
        let registry = &registries[node % registries.len()];
        node += 1;
        registry.call(method, path, body)
    })
}

/// Registers and erases a schema, and waits until compaction has removed its record and its tombstone. Returns its id.
fn erase_highest_id(site: &Site, registry: &Registry) -> Outcome<i64> {
    let is_in_topic = || -> Outcome<bool> {
        let records = topics::committed_records(site, SCHEMAS)?;
        Ok(records.iter().any(|(key, _)| key.contains(r#""keytype":"SCHEMA","subject":"highest""#)))
    };
    let id = registry.register("highest", "Highest")?;
    registry.erase("highest")?;
    require(is_in_topic()?, "the topic has a tombstone with Confluent's key")?;

    tool(site, &format!("configs --alter --topic {SCHEMAS} --add-config delete.retention.ms=100"))?;
    let mut levels = ["FULL", "NONE"].into_iter().cycle();
    until("compaction removes the highest id", || {
        // A segment rolls only when a record arrives.
        registry.send("PUT", "/config/filler", &json!({"compatibility": levels.next()}))?;
        require(!is_in_topic()?, "no record of the subject")
    })?;
    Ok(id)
}

fn require_stays(registry: &Registry, answer: &Answer) -> Outcome {
    let schema = avro(&answer.name);
    let path = format!("/subjects/{}?deleted={}", answer.subject, answer.is_erased);
    let (status, by_text) = until(&path, || registry.call("POST", &path, &json!({"schema": schema})))?;
    let what = format!("{} keeps {answer:?}", registry.url());
    if answer.is_erased {
        return require(status == 404, &format!("{what}, but it finds {by_text}"));
    }
    let by_id = registry.get(&format!("/schemas/ids/{}", answer.id))?;
    require(by_text["id"] == answer.id && by_id["schema"] == schema, &format!("{what}, not {by_text} and {by_id}"))
}
