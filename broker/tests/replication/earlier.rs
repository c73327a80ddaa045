//! Logs with gaps and foreign epochs, as followers of format version 2 left them. `tests/data/format-2-aged` describes them.

use super::*;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-2-aged");
const WIDE: i64 = (1 << 31) + 2;
const FAR: i64 = 5 << 31;
/// The offsets of the values 1, 2 and so on. Node 2 has each topic with the suffix `-2`, and node 3 with `-3`.
const TOPICS: [(&str, &[i64]); 5] = [
    ("gaps", &[0, 2, 4, 5]),
    ("wide-compact", &[0, WIDE, WIDE + 1, WIDE + 2]),
    ("wide-delete", &[0, WIDE, WIDE + 1, WIDE + 2]),
    ("far-compact", &[0, FAR, FAR + 1]),
    ("far-delete", &[0, FAR, FAR + 1]),
];

impl Cluster {
    /// No node runs yet.
    fn unpack() -> Self {
        let cluster = Self::configure("log.retention.ms=-1\n");
        for id in 1..=3 {
            let log_dir = cluster.log_dir(id);
            std::fs::create_dir(&log_dir).unwrap();
            let tar =
                Command::new("tar").args(["-xzf", &format!("{DATA}/node-{id}.tar.gz"), "-C"]).arg(log_dir).status();
            assert!(tar.unwrap().success());
        }
        cluster
    }

    /// Offsets and values of all records that a replica serves, or the first error.
    pub(super) fn served(&self, id: i32, topic: &str) -> Option<Result<Vec<(i64, String)>, i16>> {
        let (mut found, mut next) = (Vec::new(), 0);
        loop {
            let mut request = fetch_request(next, "", 0);
            request.topics[0].topic = topic_name(topic);
            let answer: FetchResponse = self.call(id, ApiKey::Fetch, 11, &request)?;
            let row = &answer.responses[0].partitions[0];
            if row.error_code != 0 {
                return Some(Err(row.error_code));
            }
            let bytes = row.records.clone().unwrap_or_default();
            if bytes.is_empty() {
                return Some(Ok(found));
            }
            for batch in batches(&bytes).map(Result::unwrap) {
                for record in records(batch.record_bytes(), batch.header().records_count).flatten() {
                    let offset = batch.header().base_offset + i64::from(record.offset_delta);
                    found.extend(record.value.map(|value| (offset, String::from_utf8_lossy(value).into_owned())));
                }
                next = batch.header().next_offset();
            }
        }
    }

    /// Waits until the replica serves the values 1, 2 and so on at these offsets.
    fn until_served(&self, id: i32, topic: &str, offsets: &[i64]) {
        let expected = Ok(offsets.iter().zip(1..).map(|(offset, value)| (*offset, format!("{value}"))).collect());
        until(&format!("{topic} is whole on node {id}"), || (self.served(id, topic)? == expected).then_some(()));
    }

    /// Appends the next value to a log that has these offsets, and returns all offsets.
    fn continue_log(&self, id: i32, topic: &str, offsets: &[i64]) -> Vec<i64> {
        let value = (offsets.len() + 1).to_string();
        let mut batch = BatchBuilder::new();
        batch.append(1_700_000_000_000, Some(b"new"), Some(value.as_bytes()), []);
        let mut request = produce_request(BatchBuilder::new(), -1, "").with_timeout_ms(60_000);
        request.topic_data[0].name = topic_name(topic);
        request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap().freeze());
        let offset = until("the record is acknowledged", || {
            let answer: ProduceResponse = self.call(id, ApiKey::Produce, 9, &request)?;
            let row = &answer.responses[0].partition_responses[0];
            (row.error_code == 0).then_some(row.base_offset)
        });
        assert_eq!(offset, offsets[offsets.len() - 1] + 1);
        [offsets, &[offset]].concat()
    }
}

#[test]
fn aged_logs_of_format_version_2_are_served_and_continued() {
    let mut cluster = Cluster::unpack();
    (1..=3).for_each(|id| cluster.launch(id));
    // The replica on node 2 had not been able to copy anything.
    cluster.until_served(2, "copied", &[0, 1, 2]);
    let copied = cluster.continue_log(1, "copied", &[0, 1, 2]);
    let mut logs = vec![(1, "copied".to_owned(), copied.clone()), (2, "copied".to_owned(), copied)];
    for (id, (name, offsets)) in [2, 3].into_iter().flat_map(|id| TOPICS.map(|topic| (id, topic))) {
        let topic = format!("{name}-{id}");
        cluster.until_served(id, &topic, offsets);
        logs.push((id, topic.clone(), cluster.continue_log(id, &topic, offsets)));
    }

    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.launch(id));
    for (id, topic, offsets) in logs {
        cluster.until_served(id, &topic, &offsets);
    }
}

#[test]
fn damage_in_aged_logs_of_format_version_2_is_found() {
    /// Every record is a batch of this size. Its offset is in the first eight bytes.
    const BATCH: usize = 70;
    let damages = [
        (1, "copied", 0, 2 * BATCH - 2, 1),
        // Offset 0 becomes 4, which a later batch has.
        (2, "gaps-2", 0, 7, 4),
        (2, "wide-compact-2", 1, BATCH - 2, 1),
        // The first batch gets an offset after that of the second.
        (2, "wide-delete-2", 1, 2, 1),
        (2, "far-compact-2", 1, 2, 1),
        (2, "far-delete-2", 1, 2 * BATCH - 2, 1),
    ];
    let mut cluster = Cluster::unpack();
    for (id, topic, base_offset, position, bits) in damages {
        let segment = cluster.dir().join(format!("node-{id}/{topic}-0/{base_offset:020}.log"));
        let mut bytes = std::fs::read(&segment).unwrap();
        bytes[position] ^= bits;
        std::fs::write(&segment, bytes).unwrap();
    }

    (1..=3).for_each(|id| cluster.launch(id));
    let refused = Err(ResponseError::KafkaStorageError.code());
    for (id, topic, ..) in damages {
        until(&format!("{topic} is refused"), || (cluster.served(id, topic)? == refused).then_some(()));
    }
    cluster.until_served(3, "gaps-3", TOPICS[0].1);
}
