//! Quotas of users, clients and addresses. The protocol does not treat them as configs.

use kafka_protocol::messages::describe_client_quotas_response::EntryData as Quotas;
use milena_client::{Client, Error, quotas};
use milena_metadata::{config_def::Value, quota::QuotaKind};

use super::{
    Changes,
    entity::{Entity, Kind},
    scram,
};
use crate::shell::{End, Shell};

/// The name of a kind in requests, and in the output.
fn names(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Users => ("user", "user-principal"),
        Kind::Clients => ("client-id", "client-id"),
        _ => ("ip", "ip"),
    }
}

/// Refuses keys that the entity cannot have.
pub(super) fn check_keys(entities: &[Entity], changes: &Changes) -> Result<(), End> {
    let kind = if let [only] = entities { only.kind } else { Kind::Clients };
    let is_known = |key: &str| match QuotaKind::from_key(key) {
        Some(quota) => (quota == QuotaKind::ConnectionRate) == (kind == Kind::Ips),
        None => kind == Kind::Users && scram::is_mechanism(key),
    };
    let unknown: Vec<&str> = changes.keys().map(String::as_str).filter(|key| !is_known(key)).collect();
    let added: Vec<&str> = unknown.iter().copied().filter(|key| changes[*key].is_some()).collect();
    let (verb, keys) = match kind {
        _ if unknown.is_empty() => return Ok(()),
        Kind::Ips => ("added", unknown.join(", ")),
        _ if added.is_empty() => ("deleted", unknown.join(",")),
        _ => ("added", added.join(",")),
    };
    let allowed = match kind {
        Kind::Ips => "connection quota",
        Kind::Users => "quota and SCRAM credential",
        _ => "quota",
    };
    Err(End::failed(format!(
        "Only {allowed} configs can be {verb} for '{}' using --bootstrap-server. Unexpected config names: {keys}",
        kind.name()
    )))
}

/// Refuses the removal of quotas that are not set, and values that are not numbers.
pub(super) fn check_values(present: &[Quotas], changes: &Changes) -> Result<(), End> {
    let is_set = |key: &str| present.iter().flat_map(|quotas| &quotas.values).any(|quota| *quota.key == *key);
    let removed = changes.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.as_str());
    let missing: Vec<&str> = removed.filter(|key| !is_set(key)).collect();
    if !missing.is_empty() {
        return Err(End::failed(format!("Invalid config(s): {}", missing.join(","))));
    }
    for (key, value) in changes {
        if let Some(value) = value.as_ref().filter(|value| value.parse::<f64>().is_err()) {
            return Err(End::failed(format!("Cannot parse quota configuration value for {key}: {value}")));
        }
    }
    Ok(())
}

pub(super) async fn alter(client: &mut Client, entities: &[Entity], changes: &Changes) -> Result<(), Error> {
    let entity = entities.iter().map(|it| (names(it.kind).0, it.name.as_deref().filter(|name| !name.is_empty())));
    let entity: Vec<_> = entity.collect();
    let changes =
        changes.iter().map(|(key, value)| (key.as_str(), value.as_ref().map(|it| it.parse().unwrap_or_default())));
    let changes: Vec<_> = changes.collect();
    client.operation("alterClientQuotas", async |client| quotas::alter(client, &entity, &changes).await).await?
}

/// The quotas that are set on the entities.
pub(super) async fn of(client: &mut Client, entities: &[Entity]) -> Result<Vec<Quotas>, Error> {
    let filter: Vec<_> = entities.iter().map(|it| (names(it.kind).0, it.name.as_deref())).collect();
    client.operation("describeClientQuotas", async |client| quotas::describe(client, &filter).await).await
}

pub(super) fn print(quotas: &[Quotas], shell: &mut Shell) {
    let mut lines: Vec<String> = quotas.iter().map(line).collect();
    lines.sort();
    for line in &lines {
        shell.say(line);
    }
}

fn line(quotas: &Quotas) -> String {
    let entity = [Kind::Users, Kind::Clients, Kind::Ips].into_iter().filter_map(|kind| {
        let (key, shown) = names(kind);
        let entity = quotas.entity.iter().find(|entity| *entity.entity_type == *key)?;
        Some(match entity.entity_name.as_deref().filter(|name| !name.is_empty()) {
            Some(name) => format!("{shown} '{name}'"),
            None => format!("the default {shown}"),
        })
    });
    let values = quotas.values.iter().map(|quota| format!("{}={}", quota.key, Value::Double(quota.value)));
    let (entity, values) = (entity.collect::<Vec<_>>().join(", "), values.collect::<Vec<_>>().join(", "));
    format!("Quota configs for {entity} are {values}")
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_client_quotas_response::{EntityData, ValueData};
    use milena_client::text;

    use super::*;

    #[test]
    fn unknown_keys_are_listed_as_kafka_does() {
        for (kind, value, end) in [
            (Kind::Users, None, "deleted for 'users' using --bootstrap-server. Unexpected config names: x,y"),
            (Kind::Clients, Some("1"), "added for 'clients' using --bootstrap-server. Unexpected config names: x,y"),
            (Kind::Ips, Some("1"), "added for 'ips' using --bootstrap-server. Unexpected config names: x, y"),
        ] {
            let changes = Changes::from(["x", "y"].map(|key| (key.to_owned(), value.map(str::to_owned))));
            let message = check_keys(&[Entity { kind, name: None }], &changes).unwrap_err().stderr;
            assert!(message.ends_with(end), "{message}");
        }
    }

    #[test]
    fn quotas_are_shown_as_kafka_does() {
        let entity = |kind: &str, name: Option<&str>| {
            EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
        };
        let value = ValueData::default().with_key(text("producer_byte_rate")).with_value(10_485_760.0);
        let quotas = Quotas::default()
            .with_entity(vec![entity("client-id", None), entity("user", Some("u"))])
            .with_values(vec![value]);
        assert_eq!(
            line(&quotas),
            "Quota configs for user-principal 'u', the default client-id are producer_byte_rate=1.048576E7"
        );
    }
}
