//! The entities that have configs: `--entity-type` and `--entity-name`, or their short forms.

use milena_client::configs::ResourceType;

use crate::{options::Options, shell::End};

/// A value of `--entity-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Topics,
    Clients,
    Users,
    Brokers,
    BrokerLoggers,
    Ips,
    ClientMetrics,
    Groups,
}

/// In the order of Kafka's error message.
const KINDS: [Kind; 8] = [
    Kind::BrokerLoggers,
    Kind::Topics,
    Kind::Clients,
    Kind::Users,
    Kind::Brokers,
    Kind::Ips,
    Kind::ClientMetrics,
    Kind::Groups,
];

/// Options that name an entity of one kind.
const SHORT: [(&str, Kind); 8] = [
    ("topic", Kind::Topics),
    ("client", Kind::Clients),
    ("user", Kind::Users),
    ("broker", Kind::Brokers),
    ("broker-logger", Kind::BrokerLoggers),
    ("ip", Kind::Ips),
    ("client-metrics", Kind::ClientMetrics),
    ("group", Kind::Groups),
];
/// Options for the defaults of a kind.
const DEFAULTS: [(&str, Kind); 4] = [
    ("client-defaults", Kind::Clients),
    ("user-defaults", Kind::Users),
    ("broker-defaults", Kind::Brokers),
    ("ip-defaults", Kind::Ips),
];

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Clients => "clients",
            Self::Users => "users",
            Self::Brokers => "brokers",
            Self::BrokerLoggers => "broker-loggers",
            Self::Ips => "ips",
            Self::ClientMetrics => "client-metrics",
            Self::Groups => "groups",
        }
    }

    /// The name without its last letter, as Kafka shows it: also `client-metric`.
    pub(super) fn singular(self) -> &'static str {
        let name = self.name();
        &name[..name.len() - 1]
    }

    /// The type of resource in requests. Only for the kinds that have configs.
    pub(super) fn resource(self) -> ResourceType {
        match self {
            Self::Topics => ResourceType::Topic,
            Self::Brokers => ResourceType::Broker,
            Self::BrokerLoggers => ResourceType::BrokerLogger,
            Self::ClientMetrics => ResourceType::ClientMetrics,
            Self::Groups => ResourceType::Group,
            Self::Clients | Self::Users | Self::Ips => unreachable!("these kinds have only quotas and credentials"),
        }
    }

    fn has_defaults(self) -> bool {
        DEFAULTS.iter().any(|(_, kind)| *kind == self)
    }
}

/// One topic, broker and so on, or all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entity {
    pub(crate) kind: Kind,
    /// "" stands for the defaults.
    pub(crate) name: Option<String>,
}

impl Entity {
    /// The source of the configs that were set for this entity itself; `None` if there is no other source.
    pub(super) fn source(&self) -> Option<i8> {
        match self.kind {
            Kind::Topics => Some(1),
            Kind::Brokers if self.name.as_deref() == Some("") => Some(3),
            Kind::Brokers => Some(2),
            Kind::ClientMetrics => Some(7),
            Kind::Groups => Some(8),
            Kind::BrokerLoggers | Kind::Clients | Kind::Users | Kind::Ips => None,
        }
    }
}

/// The entity that the options name; two for the clients of a user.
pub(super) fn read(options: &Options, action: &str) -> Result<Vec<Entity>, End> {
    let refuse = |message: String| Err(End::failed(message));
    let mut entities = Vec::new();
    for (option, kind) in SHORT {
        if let Some(name) = options.value(option)? {
            entities.push(Entity { kind, name: Some(name.to_owned()) });
        }
    }
    let defaults = DEFAULTS.iter().filter(|(option, _)| options.has(option));
    entities.extend(defaults.map(|(_, kind)| Entity { kind: *kind, name: Some(String::new()) }));
    let types = options.values("entity-type");
    let mut names = options.in_order(&["entity-name", "entity-default"]).into_iter();
    if !entities.is_empty() && (!types.is_empty() || names.len() > 0) {
        return refuse(
            "--entity-{type,name,default} should not be used in conjunction with specific entity flags".into(),
        );
    }
    for name in types {
        let Some(kind) = KINDS.into_iter().find(|kind| kind.name() == name) else {
            let all = KINDS.map(Kind::name).join(", ");
            let with = "with a --bootstrap-server or --bootstrap-controller argument";
            return refuse(format!("Invalid entity type {name}, the entity type must be one of {all} {with}"));
        };
        let name = names.next().map(|name| name.unwrap_or_default().to_owned());
        entities.push(Entity { kind, name });
    }
    let kinds: Vec<Kind> = entities.iter().map(|entity| entity.kind).collect();
    match kinds[..] {
        [] => return refuse("At least one entity type must be specified".into()),
        [_] | [Kind::Users, Kind::Clients] | [Kind::Clients, Kind::Users] => {}
        [one, other] if one == other => return refuse(format!("Duplicate entity type(s) specified: {}", one.name())),
        _ => return refuse("Only 'users' and 'clients' entity types may be specified together".into()),
    }
    check(&entities, action)?;
    Ok(entities)
}

fn check(entities: &[Entity], action: &str) -> Result<(), End> {
    for Entity { kind, name } in entities {
        let (kind_name, is_alter) = (kind.name(), action == "alter");
        let message = match name.as_deref() {
            None if is_alter && kind.has_defaults() => {
                "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips"
                    .into()
            }
            None if is_alter || *kind == Kind::BrokerLoggers => {
                format!("An entity name must be specified with --{action} of {kind_name}")
            }
            Some("") if !kind.has_defaults() => {
                format!("--entity-default must not be specified with --{action} of {kind_name}")
            }
            Some(id)
                if [Kind::Brokers, Kind::BrokerLoggers].contains(kind)
                    && id.parse::<i32>().is_err()
                    && !id.is_empty() =>
            {
                format!("The entity name for {kind_name} must be a valid integer broker id, but it is: {id}")
            }
            _ => continue,
        };
        return Err(End::failed(message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{super::OPTIONS, *};

    fn entities(line: &str, action: &str) -> Result<String, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let read = read(&Options::parse("", &OPTIONS, &words).unwrap(), action).map_err(|end| end.stderr)?;
        let shown = read.iter().map(|entity| format!("{}={:?}", entity.kind.name(), entity.name.as_deref()));
        Ok(shown.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn an_entity_is_named_in_a_long_and_a_short_form() {
        for line in ["--entity-type topics --entity-name a", "--topic a"] {
            assert_eq!(entities(line, "alter").unwrap(), "topics=Some(\"a\")");
        }
        assert_eq!(entities("--entity-type brokers --entity-default", "alter").unwrap(), "brokers=Some(\"\")");
        assert_eq!(entities("--entity-type topics", "describe").unwrap(), "topics=None");
        assert_eq!(
            entities("--entity-type clients --entity-name c --entity-type users --entity-default", "alter").unwrap(),
            "clients=Some(\"c\") users=Some(\"\")"
        );
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        for (line, message) in [
            ("--all", "At least one entity type must be specified"),
            ("--entity-type topics", "An entity name must be specified with --alter of topics"),
            ("--broker one", "The entity name for brokers must be a valid integer broker id, but it is: one"),
            ("--topic a --user b", "Only 'users' and 'clients' entity types may be specified together"),
        ] {
            assert_eq!(entities(line, "alter").unwrap_err(), message);
        }
    }
}
