//! The commands of `milena dev`: one line with a JSON object, or with words.

use std::{io, num::NonZeroU64};

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{LOG_LINES, describe::describe_node};
use crate::{
    cli::local::{Action, Cluster, Led},
    faults::rule::{self, Effect, Rule},
};

/// The fields that are numbers if a command is written in words.
const NUMBERS: [&str; 6] = ["node", "rule", "count", "ms", "partition", "lines"];

#[derive(Debug, PartialEq, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case", deny_unknown_fields)]
enum Command {
    Kill { node: u16 },
    Stop { node: u16 },
    Start { node: u16 },
    Pause { node: u16 },
    Resume { node: u16 },
    Fail(RuleFields),
    LoseRequest(RuleFields),
    LoseResponse(RuleFields),
    Delay(RuleFields),
    Fired { rule: u64 },
    Clear {},
    Disconnect { node: Option<u16>, client_id: Option<String> },
    Expel { group: String, client_id: Option<String> },
    MoveLeader { topic: String, partition: Option<i32>, node: Option<u16> },
    MoveCoordinator { group: Option<String>, transactional_id: Option<String>, node: Option<u16> },
    KeepLogs { lines: Option<usize> },
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleFields {
    api: String,
    /// A name or a code.
    error: Option<Value>,
    ms: Option<NonZeroU64>,
    #[serde(default = "once")]
    count: Option<NonZeroU64>,
    node: Option<u16>,
    topic: Option<String>,
    client_id: Option<String>,
}

fn once() -> Option<NonZeroU64> {
    NonZeroU64::new(1)
}

/// Executes a line, and returns the response when the command has taken effect.
pub(super) async fn respond(cluster: &mut Cluster, line: &str) -> Value {
    let done = match parse(line) {
        Ok(command) => execute(cluster, command).await.map_err(|error| error.to_string()),
        Err(reason) => Err(reason),
    };
    match done {
        Ok(mut fields) => {
            fields["ok"] = true.into();
            fields
        }
        Err(error) => json!({"ok": false, "error": error}),
    }
}

async fn execute(cluster: &mut Cluster, command: Command) -> io::Result<Value> {
    let node = match command {
        Command::Kill { node } => cluster.act(Action::Kill, node).await?,
        Command::Stop { node } => cluster.act(Action::Stop, node).await?,
        Command::Start { node } => cluster.act(Action::Start, node).await?,
        Command::Pause { node } => cluster.act(Action::Pause, node).await?,
        Command::Resume { node } => cluster.act(Action::Resume, node).await?,
        Command::MoveLeader { topic, partition, node } => {
            cluster.move_leader(Led::Partition(topic, partition.unwrap_or(0)), node).await?
        }
        Command::MoveCoordinator { group, transactional_id, node } => match (group, transactional_id) {
            (Some(id), None) => cluster.move_leader(Led::Group(id), node).await?,
            (None, Some(id)) => cluster.move_leader(Led::Transaction(id), node).await?,
            _ => return Err(io::Error::other("move_coordinator needs either group or transactional_id")),
        },

        Command::Fail(mut fields) => {
            let error = fields.error.take().ok_or_else(|| io::Error::other("missing field `error`"))?;
            let code = rule::error_code(&error.as_str().map_or_else(|| error.to_string(), str::to_owned));
            return add_rule(cluster, Effect::Fail(code.map_err(io::Error::other)?), fields).await;
        }
        Command::Delay(mut fields) => {
            let ms = fields.ms.take().ok_or_else(|| io::Error::other("missing field `ms`"))?.get();
            return add_rule(cluster, Effect::Delay { ms }, fields).await;
        }
        Command::LoseRequest(fields) => return add_rule(cluster, Effect::LoseRequest, fields).await,
        Command::LoseResponse(fields) => return add_rule(cluster, Effect::LoseResponse, fields).await,
        Command::Fired { rule } => return Ok(json!({"fired": cluster.fired(rule)?})),
        Command::Clear {} => return cluster.clear_rules().await.map(|()| json!({})),
        Command::Disconnect { node, client_id } => {
            return Ok(json!({"connections": cluster.disconnect(node, client_id).await?}));
        }
        Command::Expel { group, client_id } => return Ok(json!({"members": cluster.expel(group, client_id).await?})),
        Command::KeepLogs { lines } => return Ok(json!({"report": cluster.keep_logs(lines.unwrap_or(LOG_LINES))?})),
    };
    Ok(json!({"node": describe_node(node)}))
}

/// The caller has taken the field of the effect out of `fields`.
async fn add_rule(cluster: &Cluster, effect: Effect, fields: RuleFields) -> io::Result<Value> {
    let RuleFields { api, error: None, ms: None, count, node, topic, client_id } = fields else {
        return Err(io::Error::other("only fail has the field `error`, and only delay has the field `ms`"));
    };
    let api_key = rule::api_key(&api).map_err(io::Error::other)?;
    Ok(json!({"rule": cluster.add_rule(Rule { id: 0, effect, api_key, node, topic, client_id }, count).await?}))
}

/// Builds the command line from the arguments of `--send`. A single argument is the whole line. With several
/// arguments, a quoted value keeps its spaces.
pub(super) fn line_of(arguments: &[String]) -> Result<String, String> {
    match arguments {
        [command, _, ..] if !command.trim_start().starts_with('{') => {
            Ok(object_of_words(arguments.iter().map(String::as_str))?.to_string())
        }
        _ => Ok(arguments.join(" ").replace('\n', " ")),
    }
}

fn parse(line: &str) -> Result<Command, String> {
    let parsed = if line.trim_start().starts_with('{') {
        serde_json::from_str(line)
    } else {
        serde_json::from_value(object_of_words(line.split_whitespace())?)
    };
    parsed.map_err(|error| error.to_string().replace("unknown variant", "unknown command"))
}

/// Reads `COMMAND FIELD=VALUE…`. A number without a field is the id of a node, or of a rule.
fn object_of_words<'a>(mut words: impl Iterator<Item = &'a str>) -> Result<Value, String> {
    let command = words.next().unwrap_or_default();
    let mut object = Map::from_iter([("command".to_owned(), command.into())]);
    for word in words {
        let (field, value) = match word.split_once('=') {
            Some(pair) => pair,
            None if word.parse::<u64>().is_ok() => (if command == "fired" { "rule" } else { "node" }, word),
            None => return Err(format!("{word}: expected FIELD=VALUE, as in api=Produce or topic=orders")),
        };
        let value = match (field, value) {
            ("count", "all") => Value::Null,
            _ if NUMBERS.contains(&field) => {
                value.parse::<u64>().map_err(|_| format!("{word}: expected a number for {field}"))?.into()
            }
            _ => value.into(),
        };
        if object.insert(field.to_owned(), value).is_some() {
            return Err(format!("the field `{field}` is given twice"));
        }
    }
    Ok(object.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_mean_the_same_as_json() {
        for (words, object) in [
            (" kill  2", r#"{"command": "kill", "node": 2}"#),
            ("fired 3", r#"{"command": "fired", "rule": 3}"#),
            ("disconnect client_id=7", r#"{"command": "disconnect", "client_id": "7", "node": null}"#),
            ("lose_response api=Produce", r#"{"command": "lose_response", "api": "Produce", "count": 1}"#),
            ("delay api=Fetch ms=5 count=all", r#"{"command": "delay", "api": "Fetch", "ms": 5, "count": null}"#),
        ] {
            assert_eq!(parse(words).unwrap(), parse(object).unwrap());
        }
    }

    /// `--send` split `"client_id=app 1"` at the space, so the rule selected the client `app` on node 1.
    #[test]
    fn a_quoted_argument_stays_one_word() {
        let sent = |arguments: &[&str]| {
            parse(&line_of(&arguments.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>()).unwrap()).unwrap()
        };
        let client_id = Some("app 1".to_owned());
        assert_eq!(sent(&["disconnect", "client_id=app 1"]), Command::Disconnect { node: None, client_id });
        assert_eq!(sent(&["kill 2"]), Command::Kill { node: 2 });
    }
}
