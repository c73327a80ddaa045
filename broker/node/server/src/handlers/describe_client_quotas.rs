//! DescribeClientQuotas (key 48): the quotas of the entities that a filter selects (KIP-546).
//!
//! Versions 0-1: v1 flexible. Source: `ClientQuotasImage.describe`, and `ClientQuotaDelta.apply` for the order of values.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use milena_metadata::quota::QuotaKind::{ConnectionRate, ControllerMutation, Fetch, Produce, Request};
use milena_metadata::quota::{QuotaEntity, QuotaKind, QuotaValue};

use super::context::Context;
use super::support::permission::OnCluster;
use super::support::wire::text;

/// Match types: one name, the default, or both the default and all names.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// The order of Kafka's hash map with up to three keys. `Request` and `Produce` share a bucket: they have this order
/// unless an earlier request has set `Produce` first.
const ORDER: [QuotaKind; 5] = [ConnectionRate, Fetch, ControllerMutation, Request, Produce];
/// The fourth key makes the map grow.
const ORDER_OF_FOUR: [QuotaKind; 5] = [ConnectionRate, Produce, Fetch, ControllerMutation, Request];

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeClientQuotasRequest,
    describe_configs: OnCluster,
) -> DescribeClientQuotasResponse {
    let response = DescribeClientQuotasResponse::default().with_entries(None);
    if let Err(error) = describe_configs.check(context) {
        return response.with_error_code(error.code()).with_error_message(None);
    }
    if let Err((error, message)) = validate(&request.components) {
        return response.with_error_code(error.code()).with_error_message(Some(text(&message)));
    }
    let image = context.node.image();
    let selected = image.client_quotas.iter().filter(|(entity, _)| selects(&request, entity));
    response.with_entries(Some(selected.map(|(entity, quotas)| entry(entity, quotas)).collect()))
}

fn validate(components: &[ComponentData]) -> Result<(), (ResponseError, String)> {
    let invalid = |message: &str| Err((ResponseError::InvalidRequest, message.to_owned()));
    let mut types = Vec::new();
    for ComponentData { entity_type, match_type, _match: name, .. } in components {
        let entity_type = entity_type.as_str();
        if entity_type.is_empty() {
            return invalid("Invalid empty entity type.");
        }
        if types.contains(&entity_type) {
            return invalid(&format!("Entity type {entity_type} cannot appear more than once in the filter."));
        }
        if ![QuotaEntity::IP, QuotaEntity::USER, QuotaEntity::CLIENT_ID].contains(&entity_type) {
            return Err((ResponseError::UnsupportedVersion, format!("Unsupported entity type {entity_type}")));
        }
        match (*match_type, name) {
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None) => types.push(entity_type),
            (EXACT, _) => return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null."),
            (DEFAULT, _) => return invalid("Request specified MATCH_TYPE_DEFAULT, but also specified a match string."),
            (SPECIFIED, _) => {
                return invalid("Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.");
            }
            (unknown, _) => return invalid(&format!("Unknown match type {unknown}")),
        }
    }
    if types.contains(&QuotaEntity::IP) && types.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId \
             filter component.",
        );
    }
    Ok(())
}

/// A strict filter selects only entities without further parts.
fn selects(request: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has_part = |ComponentData { entity_type, match_type, _match: wanted, .. }: &ComponentData| {
        let part = entity.parts().find(|(other, _)| *other == entity_type.as_str());
        part.is_some_and(|(_, name)| *match_type == SPECIFIED || name == wanted.as_deref())
    };
    request.components.iter().all(has_part) && (!request.strict || entity.parts().count() == request.components.len())
}

fn entry(entity: &QuotaEntity, quotas: &BTreeMap<QuotaKind, QuotaValue>) -> EntryData {
    let parts = entity.parts().map(|(entity_type, name)| {
        EntityData::default().with_entity_type(text(entity_type)).with_entity_name(name.map(text))
    });
    let order = if quotas.len() < 4 { ORDER } else { ORDER_OF_FOUR };
    let values = order.iter().filter_map(|kind| quotas.get_key_value(kind));
    let values = values.map(|(kind, value)| ValueData::default().with_key(text(kind.key())).with_value(value.0));
    EntryData::default().with_entity(parts.collect()).with_values(values.collect())
}
