//! UnregisterBroker (key 64): removes the registration of a broker that is gone permanently. Version 0.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use crate::record::{Record, UnregisterBrokerRecord};

use super::change_mirror::without_holder;
use super::leadership::{BrokerEvent, partition_changes};
use super::response::ApiError;
use super::{Context, Decision, Response};

pub(super) fn decide(context: &Context<'_>, request: &UnregisterBrokerRequest) -> Decision {
    let id = request.broker_id.0;
    let mut response = UnregisterBrokerResponse::default().with_error_message(None);
    let mut records = Vec::new();
    if let Some(broker) = context.image.brokers.get(id) {
        // The broker's logs may be gone too, so its replicas are neither in sync nor eligible any more.
        records.extend(partition_changes(context, BrokerEvent::StoppedUncleanly(id)));
        records.push(Record::UnregisterBroker(UnregisterBrokerRecord { broker_id: id, broker_epoch: broker.epoch }));
        records.extend(without_holder(context.image, id));
    } else {
        let message = format!("Broker ID {id} is not currently registered");
        let error = ApiError::new(ResponseError::BrokerIdNotRegistered, message);
        response = response.with_error_code(error.code).with_error_message(error.message());
    }
    Decision { records, response: Response::UnregisterBroker(response) }
}
