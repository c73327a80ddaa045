//! Writes `throttle_time_ms` into an encoded response. The schema tells where the field is, so handlers need not know of quotas.

use bytes::BytesMut;
use milena_protocol::api;
use milena_protocol::definitions::{self, Field, Type};
use milena_protocol::wire::{Encoding, Reader, WireError};

use crate::handlers::Reply;
use crate::handlers::context::Head;

/// The length of the frame, and the correlation id.
const HEADER_BYTES: usize = 8;

/// The same reply with this throttle time, if its version has the field.
pub(crate) fn with_throttle_time(reply: Reply, head: Head, time_ms: i32) -> Reply {
    match reply {
        Reply::Response(frame, outcome) => {
            let mut frame = BytesMut::from(frame);
            if let Some(field) = position(head, &frame).and_then(|at| frame[at..].first_chunk_mut()) {
                *field = time_ms.to_be_bytes();
            }
            Reply::Response(frame.freeze(), outcome)
        }
        Reply::Later(later) => Reply::Later(Box::pin(async move { with_throttle_time(later.await, head, time_ms) })),
        other => other,
    }
}

fn position(Head { key, version, .. }: Head, frame: &[u8]) -> Option<usize> {
    let message = definitions::response(key)?;
    let encoding = if message.is_flexible(version) { Encoding::Flexible } else { Encoding::Plain };
    let mut reader = Reader::new(frame.get(HEADER_BYTES..)?, encoding);
    if api::response_header_version(key, version) > 0 {
        reader.skip_tagged_fields().ok()?;
    }
    for field in untagged(message.fields(), version) {
        if field.name == "ThrottleTimeMs" {
            return Some(frame.len() - reader.remaining());
        }
        skip(&mut reader, field, version).ok()?;
    }
    None
}

fn untagged(fields: &[Field], version: i16) -> impl Iterator<Item = &Field> {
    fields.iter().filter(move |field| field.versions.contains(version) && field.tag_in(version).is_none())
}

fn skip(reader: &mut Reader<'_>, field: &Field, version: i16) -> Result<(), WireError> {
    let skip_value = |reader: &mut Reader<'_>| match (field.kind.fixed_bytes(), field.kind) {
        (Some(bytes), _) => reader.take(bytes as usize).map(drop),
        (None, Type::String) => reader.nullable_str().map(drop),
        (None, Type::Struct) => {
            untagged(&field.fields, version).try_for_each(|field| skip(reader, field, version))?;
            reader.skip_tagged_fields()
        }
        (None, _) => reader.bytes().map(drop),
    };
    if field.is_array { reader.nullable_array(1, skip_value).map(drop) } else { skip_value(reader) }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
    use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
    use kafka_protocol::messages::{
        ApiKey, ApiVersionsResponse, DescribeDelegationTokenResponse, MetadataResponse, ProduceResponse,
    };
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;
    use crate::handlers::{HasOutcome, encode};

    fn check<T: Encodable + HasOutcome + Message>(key: ApiKey, response: impl Fn(i32) -> T) {
        for version in 0..=T::VERSIONS.max {
            let head = Head { key: key as i16, version, correlation_id: 7 };
            match (with_throttle_time(encode(head, &response(0)), head, 1234), encode(head, &response(1234))) {
                (Reply::Response(written, _), Reply::Response(encoded, _)) => {
                    assert_eq!(written, encoded, "{key:?} v{version}");
                }
                _ => panic!("{key:?} v{version} cannot be encoded"),
            }
        }
    }

    #[test]
    fn writes_the_bytes_that_the_codec_would() {
        let topic = TopicProduceResponse::default().with_partition_responses(vec![PartitionProduceResponse::default()]);
        let produced = ProduceResponse::default().with_responses(vec![topic; 2]);
        check(ApiKey::Produce, |time| produced.clone().with_throttle_time_ms(time));
        check(ApiKey::Metadata, |time| MetadataResponse::default().with_throttle_time_ms(time));
        check(ApiKey::ApiVersions, |time| ApiVersionsResponse::default().with_throttle_time_ms(time));
        let tokens = DescribeDelegationTokenResponse::default().with_tokens(vec![DescribedDelegationToken::default()]);
        check(ApiKey::DescribeDelegationToken, |time| tokens.clone().with_throttle_time_ms(time));
    }
}
