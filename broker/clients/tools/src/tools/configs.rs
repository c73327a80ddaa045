//! `kafka-configs.sh` (`org.apache.kafka.tools.ConfigCommand`).

mod entity;
mod quotas;
mod scram;

use std::collections::BTreeMap;

use milena_client::{
    Client, Error,
    configs::{self, Config, Detail, Resource},
    deleted_topics::{config_removal, removable_bytes},
    groups,
};
use milena_utils::text::size;

use crate::{
    end::Unknown,
    options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
};
pub(super) use entity::{Entity, Kind};

pub(super) const OPTIONS: [Opt; 25] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    flag(&["alter"], "Change configs."),
    flag(&["describe"], "Show configs that were set."),
    flag(&["all"], "describe: show all configs, including defaults."),
    value(
        &["entity-type"],
        "type",
        "The entity type: topics, clients, users, brokers, broker-loggers, ips, client-metrics or groups. users and \
         clients can be combined.",
    ),
    value(&["entity-name"], "name", "The entity name; without it, --describe shows all entities."),
    flag(&["entity-default"], "The defaults for all clients, users, brokers or ips."),
    value(&["add-config"], "k1=v1,k2=[v1,v2]", "Configs to set. Put a value that contains commas in square brackets."),
    value(&["add-config-file"], "file", "A properties file with configs to set."),
    value(&["delete-config"], "k1,k2", "Configs to remove."),
    flag(&["force"], "Has no effect."),
    value(&["topic"], "name", "Short for --entity-type topics --entity-name."),
    value(&["client"], "id", "Short for --entity-type clients --entity-name."),
    value(&["user"], "name", "Short for --entity-type users --entity-name."),
    value(&["broker"], "id", "Short for --entity-type brokers --entity-name."),
    value(&["broker-logger"], "id", "Short for --entity-type broker-loggers --entity-name."),
    value(&["ip"], "address", "Short for --entity-type ips --entity-name."),
    value(&["client-metrics"], "name", "Short for --entity-type client-metrics --entity-name."),
    value(&["group"], "id", "Short for --entity-type groups --entity-name."),
    flag(&["client-defaults"], "Short for --entity-type clients --entity-default."),
    flag(&["user-defaults"], "Short for --entity-type users --entity-default."),
    flag(&["broker-defaults"], "Short for --entity-type brokers --entity-default."),
    flag(&["ip-defaults"], "Short for --entity-type ips --entity-default."),
];

/// New values by key; `None` deletes the key.
pub(super) type Changes = BTreeMap<String, Option<String>>;

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to manipulate and describe entity config for a topic, client, user, broker, ip, \
                   client-metrics or group";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    let Some(action) = options.only_one_of(&["describe", "alter"]) else {
        return Err(options.usage("Command must include exactly one action: --describe, --alter"));
    };
    options.excludes("describe", &["add-config", "delete-config"])?;
    let entities = entity::read(&options, action)?;
    let changes = if action == "alter" { changes(&options, shell)? } else { Changes::new() };
    let mut client = shell.client_of_either(&options)?;
    let failed = |error: Error| {
        let arguments = arguments.iter().map(|argument| without_secret(argument)).collect::<Vec<_>>().join(" ");
        let unknown = Unknown::topic_config(&error.message);
        End::failed(format!("Error while executing config command with args '{arguments}'\n{}", error.with_class()))
            .about(unknown)
    };
    let first = &entities[0];
    match (action, first.kind) {
        ("alter", Kind::Users | Kind::Clients | Kind::Ips) => {
            quotas::check_keys(&entities, &changes)?;
            if changes.keys().any(|key| scram::is_mechanism(key)) {
                let user = first.name.as_deref().unwrap_or_default();
                for change in scram::read(user, &changes)? {
                    scram::alter(&mut client, user, change).await.map_err(failed)?;
                }
            } else {
                quotas::check_values(&quotas::of(&mut client, &entities).await.map_err(failed)?, &changes)?;
                quotas::alter(&mut client, &entities, &changes).await.map_err(failed)?;
            }
        }
        ("alter", Kind::Topics) => Box::pin(alter_topic(&mut client, first, &changes, shell)).await.map_err(failed)?,
        ("alter", _) => alter(&mut client, first, &changes).await.map_err(failed)?,
        (_, Kind::Users | Kind::Clients | Kind::Ips) => {
            quotas::print(&quotas::of(&mut client, &entities).await.map_err(failed)?, shell);
            if let [Entity { kind: Kind::Users, name }] = &entities[..]
                && name.as_deref() != Some("")
            {
                scram::describe(&mut client, name.as_deref(), shell).await.map_err(failed)?;
            }
            return Ok(());
        }
        _ => return describe(&mut client, first, options.has("all"), shell).await.map_err(failed),
    }
    match first.name.as_deref() {
        None | Some("") => {
            shell.say(format_args!("Completed updating default config for {} in the cluster.", first.kind.name()));
        }
        Some(name) => shell.say(format_args!("Completed updating config for {} {name}.", first.kind.singular())),
    }
    Ok(())
}

/// Error messages repeat the arguments, and often end up in logs.
fn without_secret(argument: &str) -> &str {
    if ["password", "jaas.config", "keystore.key", "secret"].iter().any(|word| argument.contains(word)) {
        "[hidden]"
    } else {
        argument
    }
}

fn changes(options: &Options, shell: &Shell) -> Result<Changes, End> {
    let (added, file) = (options.value("add-config")?, options.value("add-config-file")?);
    if added.is_some() && file.is_some() {
        return Err(End::failed("Only one of --add-config or --add-config-file must be specified"));
    }
    if added.is_none() && file.is_none() && !options.has("delete-config") {
        let message =
            "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter";
        return Err(End::failed(message));
    }
    let removed = options.values("delete-config").into_iter().flat_map(|list| list.split(','));
    let removed = removed.filter(|key| !key.is_empty());
    let mut changes: Changes = removed.map(|key| (key.trim().to_owned(), None)).collect();
    let set = match file {
        Some(file) => shell.properties(file)?,
        None => added.map(added_configs).transpose()?.unwrap_or_default(),
    };
    let is_odd = |key: &&String| !key.chars().all(|it| it.is_ascii_alphanumeric() || "$._-".contains(it));
    if let Some(key) = set.keys().find(is_odd) {
        return Err(End::failed(format!("Invalid character found for config key: {key}")));
    }
    changes.extend(set.into_iter().map(|(key, value)| (key, Some(value))));
    Ok(changes)
}

/// Reads `k1=v1,k2=[v1,v2]`.
fn added_configs(list: &str) -> Result<BTreeMap<String, String>, End> {
    let mut pairs = split_outside_brackets(list, ',');
    while !list.is_empty() && pairs.pop_if(|pair| pair.is_empty()).is_some() {}
    let pair = |(pair, number): (&str, usize)| match split_outside_brackets(pair, '=')[..] {
        [key, value] => Ok((key.trim().to_owned(), value.replace(['[', ']'], "").trim().to_owned())),
        // The text may be a part of a password.
        _ => Err(End::failed(format!(
            "Invalid entity config: all configs to be added must be in the format \"key=val\" or  \
             \"key=[val1,val2]\" to group values which contain commas.\nEntry {number} of --add-config has another format."
        ))),
    };
    pairs.into_iter().zip(1..).map(pair).collect()
}

/// Splits at each separator, unless the next bracket after it is a closing one.
fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let mut is_inside = false;
    let parts = text.rsplit(|char| {
        is_inside = char == ']' || is_inside && char != '[';
        char == separator && !is_inside
    });
    let mut parts: Vec<&str> = parts.collect();
    parts.reverse();
    parts
}

fn resource(entity: &Entity) -> Resource {
    Resource { kind: entity.kind.resource(), name: entity.name.clone().unwrap_or_default() }
}

pub(super) async fn alter(client: &mut Client, entity: &Entity, changes: &Changes) -> Result<(), Error> {
    let changes: Vec<_> = changes.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
    let attempt = async |client: &mut Client| configs::try_to_alter(client, &resource(entity), &changes).await;
    client.operation("incrementalAlterConfigs", attempt).await?
}

/// Also says how many bytes the change removes.
async fn alter_topic(client: &mut Client, entity: &Entity, changes: &Changes, shell: &mut Shell) -> Result<(), Error> {
    let topic = entity.name.as_deref().unwrap_or_default();
    let bytes = match config_removal(changes.iter().map(|(key, value)| (key.as_str(), value.as_deref()))) {
        Some(removal) => removable_bytes(client, topic, removal).await,
        None => 0,
    };
    alter(client, entity, changes).await?;
    if bytes > 0 {
        shell.complain(format_args!(
            "WARN The next retention check permanently removes at least {} of {topic}.",
            size(bytes)
        ));
    }
    Ok(())
}

async fn describe(client: &mut Client, entity: &Entity, all: bool, shell: &mut Shell) -> Result<(), Error> {
    let mut present = client.operation("listConfigResources", async |client| names(client, entity.kind).await).await?;
    let mut names = if let Some(name) = &entity.name {
        vec![name.clone()]
    } else {
        present.sort();
        // The defaults of all brokers come last.
        present.extend([Kind::Brokers, Kind::BrokerLoggers].contains(&entity.kind).then(String::new));
        present.clone()
    };
    let kind = entity.kind.singular();
    if let Some(name) = names.iter().find(|name| !all && !name.is_empty() && !present.contains(name)) {
        shell.say(format_args!("The {kind} '{name}' doesn't exist and doesn't have dynamic config."));
        return Ok(());
    }
    names.dedup();
    for name in names {
        shell.say(match &*name {
            "" => format!("Default configs for {} in the cluster are:", entity.kind.name()),
            name => format!("{} configs for {kind} {name} are:", if all { "All" } else { "Dynamic" }),
        });
        let entity = Entity { kind: entity.kind, name: Some(name) };
        let configs = client.operation("describeConfigs", async |client| configs(client, &entity).await).await?;
        let wanted = configs.iter().filter(|config| all || entity.source().is_none_or(|it| it == config.config_source));
        wanted.for_each(|config| shell.say(line(config)));
    }
    Ok(())
}

/// The names of all entities of a kind.
pub(super) async fn names(client: &mut Client, kind: Kind) -> Result<Vec<String>, Error> {
    Ok(match kind {
        Kind::Topics => {
            let topics = client.metadata(None).await?.topics;
            topics.into_iter().filter_map(|topic| topic.name.map(|name| name.to_string())).collect()
        }
        Kind::Brokers | Kind::BrokerLoggers => client.cluster().await?.nodes.keys().map(ToString::to_string).collect(),
        _ => {
            let mut names = configs::list(client, kind.resource()).await?;
            if kind == Kind::Groups {
                names.extend(groups::list(client, &[], &[]).await?.into_iter().map(|group| group.group_id.to_string()));
                names.sort();
                names.dedup();
            }
            names
        }
    })
}

pub(super) async fn configs(client: &mut Client, entity: &Entity) -> Result<Vec<Config>, Error> {
    let mut configs =
        configs::describe(client, &resource(entity), Detail::WithSynonyms).await?.map_err(Error::at_once)?;
    configs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(configs)
}

fn line(config: &Config) -> String {
    let source = |source| match source {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    };
    let synonyms = config.synonyms.iter().map(|synonym| {
        format!("{}:{}={}", source(synonym.source), synonym.name, synonym.value.as_deref().unwrap_or("null"))
    });
    let (name, value) = (&config.name, config.value.as_deref().unwrap_or("null"));
    let synonyms = synonyms.collect::<Vec<_>>().join(", ");
    format!("  {name}={value} sensitive={} synonyms={{{synonyms}}}", config.is_sensitive)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_configs_response::DescribeConfigsSynonym;
    use milena_client::text;

    use super::*;

    #[test]
    fn brackets_keep_a_value_together() {
        let read = added_configs("retention.ms=1000, cleanup.policy=[compact,delete],empty=").unwrap();
        assert_eq!(read["cleanup.policy"], "compact,delete");
        assert_eq!(read["retention.ms"], "1000");
        assert_eq!(read["empty"], "");
        assert!(added_configs("a=b=c").is_err());
        assert!(added_configs("a").unwrap_err().stderr.starts_with("Invalid entity config: "));
    }

    #[test]
    fn a_config_is_shown_with_where_it_comes_from() {
        let synonym = |source, value: &str| {
            DescribeConfigsSynonym::default().with_name(text("a")).with_source(source).with_value(Some(text(value)))
        };
        let config = Config::default()
            .with_name(text("a"))
            .with_value(None)
            .with_synonyms(vec![synonym(1, "1"), synonym(5, "2")]);
        assert_eq!(line(&config), "  a=null sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:a=1, DEFAULT_CONFIG:a=2}");
    }

    #[test]
    fn lists_of_configs_are_read_as_kafka_reads_them() {
        for option in ["add-config", "delete-config"] {
            crate::accepted::check(option, |list| {
                let changes =
                    changes(&crate::accepted::options(&OPTIONS, option, list), &Shell::without_files()).ok()?;
                Some(changes.into_iter().map(|(key, value)| format!("{key}={}", value.unwrap_or_default())).collect())
            });
        }
    }
}
