//! Requests for client metrics (KIP-714) whose responses differ from those of Kafka 4.4.0.

use kafka_protocol::ResponseError::{
    self, InvalidRecord, InvalidRequest, TelemetryTooLarge, UnknownSubscriptionId, UnsupportedCompressionType,
};
use kafka_protocol::messages::{
    ApiKey, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use milena_protocol::compression::{Codec, Level, compress};
use milena_storage::disk::OsDisk;
use uuid::Uuid;

use crate::client::Client;
use crate::support::{self, InProcess};

fn with_client(test: impl FnOnce(&mut Client)) {
    let nodes = support::lone_node("telemetry.max.bytes=1000");
    let broker = InProcess::start(support::config(&nodes, 1), OsDisk, 2);
    test(&mut broker.connect());
    broker.stop();
}

/// Returns an empty push that the broker accepts.
fn subscribe(client: &mut Client, instance_id: u128) -> Result<PushTelemetryRequest, ResponseError> {
    let request = GetTelemetrySubscriptionsRequest::default().with_client_instance_id(Uuid::from_u128(instance_id));
    client.send(ApiKey::GetTelemetrySubscriptions, 0, &request);
    let response: GetTelemetrySubscriptionsResponse = client.receive(ApiKey::GetTelemetrySubscriptions, 0);
    let push = PushTelemetryRequest::default()
        .with_client_instance_id(response.client_instance_id)
        .with_subscription_id(response.subscription_id);
    ResponseError::try_from_code(response.error_code).map_or(Ok(push), Err)
}

fn push(client: &mut Client, request: &PushTelemetryRequest) -> Option<ResponseError> {
    client.send(ApiKey::PushTelemetry, 0, request);
    ResponseError::try_from_code(client.receive::<PushTelemetryResponse>(ApiKey::PushTelemetry, 0).error_code)
}

#[test]
fn a_reserved_instance_id_gets_no_subscription() {
    with_client(|client| {
        assert_eq!([0, 1, 2].map(|id| subscribe(client, id).err()), [None, Some(InvalidRequest), None]);
    });
}

#[test]
fn only_an_accepted_push_terminates_an_instance() {
    with_client(|client| {
        let last = subscribe(client, 0).unwrap().with_terminating(true);
        for (request, error) in [
            (last.clone().with_subscription_id(!last.subscription_id), Some(UnknownSubscriptionId)),
            (last.clone().with_compression_type(9), Some(UnsupportedCompressionType)),
            (last.clone().with_metrics(vec![0; 1001].into()), Some(TelemetryTooLarge)),
            (last.clone(), None),
            (last.clone().with_terminating(false), Some(InvalidRequest)),
            (last, Some(InvalidRequest)),
        ] {
            assert_eq!(push(client, &request), error);
        }
    });
}

#[test]
fn metrics_that_decompress_to_too_many_bytes_are_too_large_and_not_invalid() {
    with_client(|client| {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let zeros = |count| compress(codec, Level::DEFAULT, &vec![0; count]).unwrap();
            for (metrics, error) in
                [(zeros(1000), None), (zeros(1001), Some(TelemetryTooLarge)), (vec![7; 20], Some(InvalidRecord))]
            {
                let request = subscribe(client, 0).unwrap().with_compression_type(codec.id() as i8);
                assert_eq!(push(client, &request.with_metrics(metrics.into())), error, "{codec:?}");
            }
        }
    });
}
