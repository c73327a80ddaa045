//! Sends a request of Kafka's admin API to its controller. That of a client travels in an Envelope with the client's principal and
//! address, so the controller checks the client's permissions and quotas, and not the broker's. Source: KIP-590.

use std::net::IpAddr;

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{EnvelopeRequest, RequestHeader},
    protocol::{Encodable, Request, StrBytes},
};
use milena_metadata::Sender;
use milena_net::kafka;
use milena_protocol::{
    api::{self, key_of},
    errors, frame,
    principal::Principal,
    wire::{Encoding, Writer},
};

use super::link::Link;
use crate::submit::{SubmitError, Submitted};

/// The APIs that clients may use only in the versions of the controller.
pub(super) const FORWARDED: [i16; 20] = [
    key_of("CreateTopics"),
    key_of("DeleteTopics"),
    key_of("CreatePartitions"),
    key_of("IncrementalAlterConfigs"),
    key_of("AlterConfigs"),
    key_of("ElectLeaders"),
    key_of("AlterPartitionReassignments"),
    key_of("ListPartitionReassignments"),
    key_of("UnregisterBroker"),
    key_of("UnregisterController"),
    key_of("UpdateFeatures"),
    key_of("CreateAcls"),
    key_of("DeleteAcls"),
    key_of("AlterUserScramCredentials"),
    key_of("AlterClientQuotas"),
    key_of("CreateDelegationToken"),
    key_of("RenewDelegationToken"),
    key_of("ExpireDelegationToken"),
    key_of("AddRaftVoter"),
    key_of("RemoveRaftVoter"),
];

/// Returns the controller's response. A version that Kafka 4 has removed is sent as the lowest one that it serves.
pub(super) async fn forward<R: Request>(
    link: &Link,
    sender: Option<Sender>,
    request: &R,
    version: i16,
) -> Result<Submitted<R::Response>, SubmitError> {
    let version = version.max(R::VERSIONS.min);
    let mut body = BytesMut::new();
    request.encode(&mut body, version).map_err(unsupported)?;
    let (response, offset) = Box::pin(send(link, sender, R::KEY, version, &body)).await?;
    let response = kafka::decode::<R>(response, version).map_err(|_| SubmitError::WrongReply)?;
    // A retry would fail, so the sender gets its response even if this broker cannot wait for the records.
    Ok(Submitted { response, offset: offset.unwrap_or(-1) })
}

async fn send(
    link: &Link,
    sender: Option<Sender>,
    key: i16,
    version: i16,
    body: &[u8],
) -> Result<(Bytes, Option<i64>), SubmitError> {
    let sender = sender.ok_or_else(|| unsupported("the request does not say in whose name it is sent"))?;
    let Sender::Client { principal, by_token, host, client_id } = sender else {
        return link.call_encoded(key, version, body).await;
    };

    let header = RequestHeader::default().with_request_api_key(key).with_request_api_version(version);
    let header = header.with_client_id(Some(StrBytes::from_string(client_id.to_string())));
    let mut data = BytesMut::new();
    header.encode(&mut data, api::request_header_version(key, version)).map_err(unsupported)?;
    data.extend_from_slice(body);
    let envelope = EnvelopeRequest::default()
        .with_request_data(data.freeze())
        .with_request_principal(Some(principal_data(&principal, by_token)))
        .with_client_host_address(address(host));

    let _turn = link.forwarded.acquire().await;
    let (response, offset) = link.call(&envelope, 0, |it| it.error_code).await?;
    let (Some(mut data), 0) = (response.response_data, response.error_code) else {
        let name = api::find(key).map_or("", |api| api.name);
        let error = errors::name(response.error_code);
        tracing::warn!(
            target: "kafka.server.ForwardingManagerImpl",
            "Apache Kafka's controller rejected a client's {name} request that this broker forwarded: {error}"
        );
        return Err(unsupported(format!("the controller rejected the forwarded request: {error}")));
    };

    let header_version = api::response_header_version(key, version);
    frame::parse_response_header(&mut data, header_version).map_err(|_| SubmitError::WrongReply)?;
    Ok((data, offset))
}

/// As `DefaultKafkaPrincipalBuilder` serializes it.
fn principal_data(principal: &Principal, by_token: bool) -> Bytes {
    let mut bytes = BytesMut::new();
    let mut writer = Writer::new(&mut bytes, Encoding::Flexible);
    writer.int16(0);
    writer.string(principal.principal_type());
    writer.string(principal.name());
    writer.boolean(by_token);
    writer.no_tagged_fields();
    bytes.freeze()
}

fn address(host: IpAddr) -> Bytes {
    match host.to_canonical() {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    }
}

fn unsupported(reason: impl ToString) -> SubmitError {
    SubmitError::Unsupported(reason.to_string())
}
