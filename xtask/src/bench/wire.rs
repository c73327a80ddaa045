//! The six requests that the benchmark sends itself, by hand: Metadata v1 (does it answer yet?), CreateTopics v2,
//! ListOffsets v1 (is the topic served yet?), Fetch v4 (is the first record there?), Produce v3 (is it writable yet?) and DeleteTopics v1.
//! Everything else is the real client's business.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    thread::sleep,
    time::{Duration, Instant},
};

use super::PATIENCE;
use crate::shell::Outcome;

const PRODUCE: (i16, i16) = (0, 3);
const FETCH: (i16, i16) = (1, 4);
const LIST_OFFSETS: (i16, i16) = (2, 1);
const METADATA: (i16, i16) = (3, 1);
const CREATE_TOPICS: (i16, i16) = (19, 2);
const DELETE_TOPICS: (i16, i16) = (20, 1);
const UNKNOWN_TOPIC: i16 = 3;
const TOPIC_ALREADY_EXISTS: i16 = 36;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const OPERATION_TIMEOUT_MS: i32 = 20_000;
/// No answer to these requests is longer.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// How many brokers a Metadata answer names. An error means: does not answer yet.
pub(crate) fn brokers_known(address: SocketAddr) -> Outcome<i32> {
    let no_topics = Body::default().count(0);
    Answer(&call(address, METADATA, &no_topics)?).i32()
}

/// Creates a topic with a replica on each node and waits until all of it is served. It may be there already.
pub(crate) fn create_topic(nodes: &[SocketAddr], name: &str, partitions: i32, configs: &[(&str, &str)]) -> Outcome {
    create_topics(nodes, &[name.to_owned()], partitions, configs)
}

/// The same for several topics in one request.
pub(crate) fn create_topics(
    nodes: &[SocketAddr],
    names: &[String],
    partitions: i32,
    configs: &[(&str, &str)],
) -> Outcome {
    let no_assignments = 0;
    let mut body = Body::default().count(names.len());
    for name in names {
        body = body.string(name).i32(partitions).i16(nodes.len() as i16).count(no_assignments).count(configs.len());
        for (key, value) in configs {
            body = body.string(key).string(value);
        }
    }
    create(nodes, names, partitions, body)
}

/// Creates a topic whose partitions all have these replicas. The first one leads.
pub(crate) fn create_topic_on(nodes: &[SocketAddr], name: &str, partitions: i32, replicas: &[i32]) -> Outcome {
    let (as_assigned, no_configs) = (-1_i16, 0);
    let mut body = Body::default().count(1).string(name).i32(as_assigned.into()).i16(as_assigned).i32(partitions);
    for partition in 0..partitions {
        body = replicas.iter().fold(body.i32(partition).count(replicas.len()), |body, id| body.i32(*id));
    }
    create(nodes, &[name.to_owned()], partitions, body.count(no_configs))
}

/// Sends CreateTopics with the topics in `body`.
fn create(nodes: &[SocketAddr], names: &[String], partitions: i32, body: Body) -> Outcome {
    let answer = call(nodes[0], CREATE_TOPICS, &body.i32(OPERATION_TIMEOUT_MS).bool(false))?;
    match error_code(&answer)? {
        0 | TOPIC_ALREADY_EXISTS => names.iter().try_for_each(|name| await_leaders(nodes, name, partitions)),
        code => Err(format!("cannot create topic {}: error code {code}", names[0]).into()),
    }
}

/// Waits until every partition tells where it ends: Kafka's controller answers before the broker has made the logs, and
/// before it has deleted those that went before.
pub(crate) fn await_leaders(nodes: &[SocketAddr], topic: &str, partitions: i32) -> Outcome {
    let give_up = Instant::now() + PATIENCE;
    let led_by = |node: &SocketAddr| ends(*node, topic, partitions).map(|led| led.len() as i32);
    while nodes.iter().map(led_by).sum::<Outcome<i32>>()? < partitions {
        if Instant::now() > give_up {
            return Err(format!("topic {topic} is not served").into());
        }
        sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// The high watermark of each partition that this node serves.
pub(crate) fn ends(node: SocketAddr, topic: &str, partitions: i32) -> Outcome<BTreeMap<i32, i64>> {
    let (a_consumer, the_end) = (-1, -1);
    let mut body = Body::default().i32(a_consumer).count(1).string(topic).i32(partitions);
    for partition in 0..partitions {
        body = body.i32(partition).i64(the_end);
    }
    served(&call(node, LIST_OFFSETS, &body)?)
}

/// Sends `batch` to all partitions with `acks=1`, until they all accept it in one request.
pub(crate) fn await_writes(node: SocketAddr, topic: &str, partitions: i32, batch: &[u8]) -> Outcome {
    let (no_transactional_id, acks) = (-1, 1);
    let mut body = Body::default().i16(no_transactional_id).i16(acks).i32(OPERATION_TIMEOUT_MS);
    body = body.count(1).string(topic).i32(partitions);
    for partition in 0..partitions {
        body = body.i32(partition).count(batch.len());
        body.0.extend(batch);
    }

    let give_up = Instant::now() + ANSWER_TIMEOUT;
    while served(&call(node, PRODUCE, &body)?)?.len() < partitions as usize {
        if Instant::now() > give_up {
            return Err(format!("topic {topic} takes no writes").into());
        }
        sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// The partitions without an error in the answer for one topic, each with its last number. ListOffsets has rows of
/// (partition, error code, timestamp, offset), and Produce has rows of (partition, error code, offset, timestamp).
fn served(answer: &[u8]) -> Outcome<BTreeMap<i32, i64>> {
    let mut answer = Answer(answer);
    let _topics = answer.i32()?;
    answer.string()?;
    let partitions = answer.i32()?;
    let mut served = BTreeMap::new();
    for _ in 0..partitions {
        let (partition, error_code, _, last) = (answer.i32()?, answer.i16()?, answer.i64()?, answer.i64()?);
        if error_code == 0 {
            served.insert(partition, last);
        }
    }
    Ok(served)
}

/// Whether one Fetch gets the batch at offset 0 of partition 0.
pub(crate) fn has_first_record(address: SocketAddr, topic: &str) -> Outcome<bool> {
    /// An answer without records is shorter, not counting the topic's name.
    const FIELDS_BYTES: usize = 60;
    let (a_consumer, max_wait_ms, one_byte, read_committed) = (-1, 500, 1, false);
    let body = Body::default().i32(a_consumer).i32(max_wait_ms).i32(one_byte).i32(one_byte).bool(read_committed);
    let body = body.count(1).string(topic).count(1).i32(0).i64(0).i32(one_byte);
    Ok(call(address, FETCH, &body)?.len() > FIELDS_BYTES + topic.len())
}

/// Deletes a topic. A workload that failed may not have created it.
pub(crate) fn delete_topic(address: SocketAddr, name: &str) -> Outcome {
    let answer = call(address, DELETE_TOPICS, &Body::default().count(1).string(name).i32(OPERATION_TIMEOUT_MS))?;
    match error_code(&answer)? {
        0 | UNKNOWN_TOPIC => Ok(()),
        code => Err(format!("cannot delete topic {name}: error code {code}").into()),
    }
}

/// Both answers begin with the throttle time and an array of (name, error code).
fn error_code(answer: &[u8]) -> Outcome<i16> {
    let mut answer = Answer(answer);
    let _throttle_time_ms = answer.i32()?;
    let _topics = answer.i32()?;
    answer.string()?;
    answer.i16()
}

/// Sends one request on a connection of its own; the body of the answer.
fn call(address: SocketAddr, (api_key, version): (i16, i16), body: &Body) -> Outcome<Vec<u8>> {
    let correlation_id = 1;
    let header = Body::default().i16(api_key).i16(version).i32(correlation_id).string("bench");
    let length = Body::default().count(header.0.len() + body.0.len());
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    stream.write_all(&[&length.0[..], &header.0, &body.0].concat())?;
    let mut prefix = [0; 8];
    stream.read_exact(&mut prefix)?;
    let frame_length = usize::try_from(Answer(&prefix).i32()?)?;
    let mut answer = vec![0; frame_length.saturating_sub(4).min(ANSWER_BYTES_MAX)];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// The fields of a request, appended one after the other.
#[derive(Default)]
struct Body(Vec<u8>);

impl Body {
    fn bool(mut self, value: bool) -> Self {
        self.0.push(u8::from(value));
        self
    }

    fn i16(mut self, value: i16) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    fn i32(mut self, value: i32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    fn i64(mut self, value: i64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    /// The length of an array, or of a frame.
    fn count(self, value: usize) -> Self {
        self.i32(value as i32)
    }

    fn string(self, value: &str) -> Self {
        let mut body = self.i16(value.len() as i16);
        body.0.extend(value.as_bytes());
        body
    }
}

/// What is left to read of an answer.
struct Answer<'a>(&'a [u8]);

impl<'a> Answer<'a> {
    fn take(&mut self, bytes: usize) -> Outcome<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(bytes).ok_or("the answer is too short")?;
        self.0 = rest;
        Ok(taken)
    }

    fn string(&mut self) -> Outcome<&'a [u8]> {
        let length = usize::try_from(self.i16()?)?;
        self.take(length)
    }

    fn i16(&mut self) -> Outcome<i16> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into()?))
    }

    fn i32(&mut self) -> Outcome<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    fn i64(&mut self) -> Outcome<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer_with(error_code: i16) -> Vec<u8> {
        Body::default().i32(0).count(1).string("t").i16(error_code).0
    }

    #[test]
    fn reads_the_error_code_of_a_topic() {
        assert_eq!(error_code(&answer_with(36)).unwrap(), 36);
    }

    #[test]
    fn reads_the_ends_of_the_partitions_that_are_served() {
        let answer_with = |codes: [i16; 2]| {
            let answer = Body::default().count(1).string("t").count(codes.len());
            (0..).zip(codes).fold(answer, |answer, (index, code)| answer.i32(index).i16(code).i64(-1).i64(7)).0
        };
        assert_eq!(served(&answer_with([0, 0])).unwrap(), BTreeMap::from([(0, 7), (1, 7)]));
        assert_eq!(served(&answer_with([0, 6])).unwrap(), BTreeMap::from([(0, 7)]));
    }

    #[test]
    fn an_answer_cut_short_is_an_error() {
        let whole = answer_with(0);
        for length in 0..whole.len() {
            assert!(error_code(&whole[..length]).is_err(), "{length} bytes");
        }
    }
}
