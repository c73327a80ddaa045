//! Encodes and decodes the requests and responses of an exchange. Each one is checked against its schema before it is
//! decoded.

use bytes::{Bytes, BytesMut};
use milena_protocol::frame::{parse_response_header, put_response_header};
use milena_protocol::kafka_protocol::messages::{ApiKey, RequestHeader};
use milena_protocol::kafka_protocol::protocol::{Decodable, Encodable};
use milena_protocol::{RequestHead, api, guard};

pub(crate) const HANDSHAKE: i16 = ApiKey::SaslHandshake as i16;
pub(crate) const AUTHENTICATE: i16 = ApiKey::SaslAuthenticate as i16;

const FITS: &str = "the version is known and the texts are short";

pub(crate) fn has_known_version(head: &RequestHead) -> bool {
    api::valid_versions(head.api_key).is_some_and(|versions| versions.contains(&head.api_version))
}

pub(crate) fn request(head: &RequestHead, body: &impl Encodable) -> Bytes {
    let header = RequestHeader::default()
        .with_request_api_key(head.api_key)
        .with_request_api_version(head.api_version)
        .with_correlation_id(head.correlation_id)
        .with_client_id(Some(head.client_id.clone()));
    let mut frame = BytesMut::new();
    header.encode(&mut frame, api::request_header_version(head.api_key, head.api_version)).expect(FITS);
    body.encode(&mut frame, head.api_version).expect(FITS);
    frame.freeze()
}

pub(crate) fn read_request<T: Decodable>(head: &RequestHead, mut body: Bytes) -> Option<T> {
    guard::check(head.api_key, head.api_version, &body).ok()?;
    T::decode(&mut body, head.api_version).ok()
}

/// Encodes the response to a request of a known version.
pub(crate) fn response(head: &RequestHead, body: &impl Encodable) -> Bytes {
    let mut frame = BytesMut::new();
    put_response_header(&mut frame, api::response_header_version(head.api_key, head.api_version), head.correlation_id);
    body.encode(&mut frame, head.api_version).expect(FITS);
    frame.freeze()
}

pub(crate) fn read_response<T: Decodable>(head: &RequestHead, mut frame: Bytes) -> Option<T> {
    let header_version = api::response_header_version(head.api_key, head.api_version);
    parse_response_header(&mut frame, header_version).ok().filter(|id| *id == head.correlation_id)?;
    guard::check_response(head.api_key, head.api_version, &frame).ok()?;
    T::decode(&mut frame, head.api_version).ok()
}
