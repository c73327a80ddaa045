//! AlterClientQuotas (key 49): decided by the controller (`milena_metadata::decide::alter_client_quotas`).
//!
//! Versions 0-1 (KIP-546): v1 flexible. Host names are resolved here, because a decision does no IO.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::EntryData as Change;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use milena_metadata::quota::QuotaEntity;

use super::context::Context;
use super::support::errors::denial_message;
use super::support::permission::OnCluster;
use super::support::timeouts::ADMIN_TIMEOUT;
use super::support::wire::text;
use crate::quotas::resolve;

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: AlterClientQuotasRequest,
    alter_configs: OnCluster,
) -> AlterClientQuotasResponse {
    if let Err(error) = alter_configs.check(context) {
        let results = request.entries.iter().map(|change| refusal(change, error, Some(denial_message(error))));
        return AlterClientQuotasResponse::default().with_entries(results.collect());
    }
    let mut results = Vec::new();
    for change in std::mem::take(&mut request.entries) {
        match limited_host(&change) {
            Some(host) if resolve(host).await.is_empty() => {
                let message = format!("{host} is not a valid IP or resolvable host.");
                results.push(refusal(&change, ResponseError::InvalidRequest, Some(&message)));
            }
            _ => request.entries.push(change),
        }
    }
    match context.submit((context.version, request.clone()), ADMIN_TIMEOUT).await {
        Ok(response) => results.extend(response.entries),
        Err(error) => results.extend(request.entries.iter().map(|change| refusal(change, error, None))),
    }
    AlterClientQuotasResponse::default().with_entries(results)
}

/// The address or host that gets a quota. A removal is not checked: its host may no longer exist.
fn limited_host(change: &Change) -> Option<&str> {
    let [part] = &change.entity[..] else { return None };
    let is_limited = &*part.entity_type == QuotaEntity::IP && change.ops.iter().any(|operation| !operation.remove);
    part.entity_name.as_deref().filter(|name| is_limited && !name.is_empty())
}

fn refusal(change: &Change, error: ResponseError, message: Option<&str>) -> EntryData {
    let parts = change.entity.iter().map(|part| {
        EntityData::default().with_entity_type(part.entity_type.clone()).with_entity_name(part.entity_name.clone())
    });
    EntryData::default()
        .with_entity(parts.collect())
        .with_error_code(error.code())
        .with_error_message(message.map(text))
}
