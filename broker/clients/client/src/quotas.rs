//! Quotas of users, clients and addresses (KIP-546).

use kafka_protocol::messages::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest,
    alter_client_quotas_request::{EntityData, EntryData, OpData},
    describe_client_quotas_request::ComponentData,
    describe_client_quotas_response::EntryData as Quotas,
};

use crate::client::{Client, Error, Outcome, To, check, text};

/// Values of `match_type`.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// The quotas of the entities that have exactly these types, such as `user`. An empty name selects the default entity,
/// and `None` selects every name. An empty filter selects all entities.
pub async fn describe(client: &mut Client, filter: &[(&str, Option<&str>)]) -> Result<Vec<Quotas>, Error> {
    let components = filter.iter().map(|(kind, name)| {
        let (match_type, name) = match *name {
            Some("") => (DEFAULT, None),
            Some(name) => (EXACT, Some(text(name))),
            None => (ANY, None),
        };
        ComponentData::default().with_entity_type(text(kind)).with_match_type(match_type).with_match(name)
    });
    let request =
        DescribeClientQuotasRequest::default().with_components(components.collect()).with_strict(!filter.is_empty());
    let response = client.call(To::Any, |_| request).await?;
    check(response.error_code, response.error_message.as_ref()).map(|()| response.entries.unwrap_or_default())
}

/// Sets quotas, and removes those without a value. The entity is pairs of a type and a name; `None` names the default.
pub async fn alter(
    client: &mut Client,
    entity: &[(&str, Option<&str>)],
    changes: &[(&str, Option<f64>)],
) -> Result<Outcome, Error> {
    let entity = entity
        .iter()
        .map(|(kind, name)| EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text)));
    let operations = changes.iter().map(|(key, value)| {
        OpData::default().with_key(text(key)).with_value(value.unwrap_or_default()).with_remove(value.is_none())
    });
    let entry = EntryData::default().with_entity(entity.collect()).with_ops(operations.collect());
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    let results = client.call(To::Controller, |_| request).await?.entries;
    Ok(results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref())))
}
