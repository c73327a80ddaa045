//! How long clients wait for an adoption of three nodes with 3,000 partitions, each with three replicas.

use std::time::{Duration, Instant};

use rdkafka::producer::{BaseRecord, Producer};
use uuid::Uuid;

use super::{
    clients::{create_topic, producer},
    site::{
        Side::{Kafka, Milena},
        Site,
    },
};
use crate::{
    Outcome, print_line,
    raw::{
        Batch,
        requests::{Topic, produce},
        route::to_leaders,
    },
    zookeeper::setup::{require, until},
};

const TOPICS: usize = 30;
const PARTITIONS_A_TOPIC: usize = 100;
const REPLICAS: f64 = 3.0;
const RECORD_BYTES: usize = 10_000;

/// Milena writes the records, because Kafka needs much longer. Before each adoption, Kafka runs on them and stops cleanly.
pub(super) fn measure(site: &mut Site, gigabytes: f64) -> Outcome {
    site.start(Milena, &site.all())?;
    create_topic(site, "probe", "--partitions 1")?;
    for topic in 0..TOPICS {
        create_topic(site, &format!("topic-{topic}"), &format!("--partitions {PARTITIONS_A_TOPIC}"))?;
    }

    fill(site, 0.1)?;
    adopt(site, 0.1)?;
    fill(site, gigabytes - 0.1)?;
    adopt(site, gigabytes)?;
    site.stop(&site.all())
}

fn fill(site: &mut Site, gigabytes: f64) -> Outcome {
    let (producer, value) = (producer(&site.bootstrap())?, vec![b'x'; RECORD_BYTES]);
    let (count, partitions) = ((gigabytes * 1e9 / REPLICAS) as usize / RECORD_BYTES, TOPICS * PARTITIONS_A_TOPIC);
    for number in 0..count {
        // One partition after the other, which gives large batches.
        let partition = number * partitions / count;
        let topic = format!("topic-{}", partition / PARTITIONS_A_TOPIC);
        let record = BaseRecord::<(), _>::to(&topic).partition((partition % PARTITIONS_A_TOPIC) as i32);
        producer.send(record.payload(&value)).map_err(|(error, _)| error)?;
        if number % 5_000 == 4_999 || number == count - 1 {
            producer.flush(Duration::from_mins(5))?;
        }
    }
    site.until_whole(&[])
}

fn adopt(site: &mut Site, gigabytes: f64) -> Outcome {
    let all = site.all();
    site.stop(&all)?;
    site.release(&all, "release")?;
    site.start(Kafka, &all)?;
    site.stop(&all)?;
    let clean = all.iter().filter(|id| site.node(**id).data_dir().join(".kafka_cleanshutdown").exists()).count();

    let begun = Instant::now();
    site.launch(Milena, &all)?;
    until(|| {
        let batch = Batch::new(1, &["probe"]).encode();
        let request = produce(9, -1, Topic { name: "probe", id: Uuid::nil() }, &[(0, batch)]);
        let mut leader = to_leaders(&site.bootstrap(), "probe")?.pop().ok_or("no leader")?;
        let answer = leader.call(9, &request)?.response().ok_or("no answer")?;
        let mut rows = answer.responses.iter().flat_map(|topic| &topic.partition_responses);
        require(rows.any(|row| row.error_code == 0), "an acknowledgement")
    })?;
    let first = begun.elapsed();
    site.until_whole(&[])?;

    print_line(&format!(
        "{gigabytes} GB, {clean} of 3 Kafkas stopped cleanly: first acknowledgement after {first:.1?}, all replicas in sync after {:.1?}",
        begun.elapsed()
    ));
    Ok(())
}
