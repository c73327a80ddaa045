//! Invalid bytes that Kafka accepts: strings that are not UTF-8, and lz4 frames with a wrong content checksum.

use std::io::Write as _;

use kafka_protocol::{ResponseError, protocol::Request};
use milena_protocol::record_batch::BATCH_HEADER_BYTES;

use super::{Scenario, produce::run_time, shared};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Batch,
        groups::{Identity, commit, committed, coordinator_of, offsets_of},
        requests::{Topic, metadata, produce},
        text,
    },
};

pub(crate) const SCENARIOS: &[Scenario] =
    &[shared("invalid_bytes/strings", not_utf8), shared("invalid_bytes/lz4-content-checksum", wrong_lz4_checksum)];

/// Latin-1, an overlong zero, a whole and a cut surrogate, a code point above the last, and a cut character.
const NOT_UTF8: &[u8; 22] = b"\xfc-\xc0\x80-\xed\xa0\x80-\xed\xa0-\xf4\x90\x80\x80-\xf0\x9f\x98-\xe2";
/// Holds the place of these bytes in a request.
const PLACEHOLDER: &str = "######################";

/// Sends a request with the invalid bytes in the place of each placeholder.
fn with_invalid_text<R: Request>(context: &Context<'_>, version: i16, request: &R) -> Outcome<R::Response>
where
    R::Response: std::fmt::Debug,
{
    let mut body = Vec::new();
    request.encode(&mut body, version)?;
    while let Some(at) = body.windows(NOT_UTF8.len()).position(|window| window == PLACEHOLDER.as_bytes()) {
        body[at..at + NOT_UTF8.len()].copy_from_slice(NOT_UTF8);
    }

    let mut connection = context.connect()?;
    connection.send_body(R::KEY, version, R::header_version(version), &body)?;
    Ok(connection.receive::<R>(version)?.response().ok_or("the connection was closed")?)
}

fn not_utf8(context: &mut Context<'_>) -> Outcome {
    let topic = Topic { name: "not-utf8", id: context.create_topic("not-utf8", 1, &[])? };
    for version in [4, 12] {
        let topics = with_invalid_text(context, version, &metadata(&[topic.name, PLACEHOLDER]))?.topics;
        let topics = topics.iter().map(|topic| format!("{:?}: {}", topic.name, topic.error_code));
        context.record(format!("metadata:v{version}"), topics.collect());
    }

    let member = Identity { group: PLACEHOLDER.to_owned(), generation: -1, ..Identity::default() };
    for version in [2, 8] {
        let offset = committed(0, version.into()).with_committed_metadata(Some(text(PLACEHOLDER)));
        let request = commit(version, &member, topic, vec![offset]);
        let group = context.until("the offset is committed", |context| {
            let found = with_invalid_text(context, 4, &coordinator_of(4, PLACEHOLDER, 0))?;
            let code = with_invalid_text(context, version, &request)?.topics[0].partitions[0].error_code;
            Ok((code == 0).then(|| found.coordinators[0].key.to_string()))
        })?;
        // The repaired name is that of the same group.
        context.ask(format!("offsets:v{version}"), &mut context.connect()?, 8, &offsets_of(8, &group, None))?;
    }
    Ok(())
}

fn wrong_lz4_checksum(context: &mut Context<'_>) -> Outcome {
    let topic = Topic { name: "lz4-checksum", id: context.create_topic("lz4-checksum", 1, &[])? };
    let plain = Batch::new(run_time(), &["value"]);
    let mut builder = lz4::EncoderBuilder::new();
    builder.block_mode(lz4::BlockMode::Independent).checksum(lz4::ContentChecksum::ChecksumEnabled);
    let mut encoder = builder.build(Vec::new())?;
    encoder.write_all(&plain.encode()[BATCH_HEADER_BYTES..])?;
    let (mut frame, finished) = encoder.finish();
    finished?;

    let compressed = plain.with(|batch| batch.attributes = 3);
    let send = |context: &Context<'_>, frame: &[u8]| {
        let response = context.demand(9, &produce(9, -1, topic, &[(0, compressed.encode_around(frame))]));
        response.map(|response| response.responses[0].partition_responses[0].error_code)
    };
    context.record("right", send(context, &frame)?.into());
    *frame.last_mut().ok_or("an empty frame")? ^= 1;
    context.record_deviation("wrong", send(context, &frame)?, ResponseError::CorruptMessage.code())
}
