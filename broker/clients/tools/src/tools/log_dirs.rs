//! `kafka-log-dirs.sh` (`org.apache.kafka.tools.LogDirsCommand`).

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use milena_client::{Client, Error, brokers::log_dirs, check};
use serde_json::Value;

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 5] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["describe"], "Describe the log directories."),
    value(&["topic-list"], "topic1,topic2,…", "Only these topics."),
    value(&["broker-list"], "0,1,2,…", "Only these brokers."),
];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to query log directory usage on the specified brokers.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    options.required("bootstrap-server")?;
    if !options.has("describe") {
        return Err(options.usage("Missing required argument \"[describe]\""));
    }
    let listed = |name| options.value(name).map(|list| list.unwrap_or_default().split(',').filter(|it| !it.is_empty()));
    let topics: BTreeSet<&str> = listed("topic-list")?.collect();
    let id = |text: &str| text.parse().map_err(|_| End::failed(format!("For input string: \"{text}\"")));
    let mut brokers: BTreeSet<i32> = listed("broker-list")?.map(id).collect::<Result<_, _>>()?;

    let mut client = shell.client(&options)?;
    let present = client.operation("describeCluster", async |client| {
        Ok(client.cluster().await?.nodes.keys().copied().collect::<BTreeSet<i32>>())
    });
    let present = present.await?;
    let missing: BTreeSet<i32> = brokers.difference(&present).copied().collect();
    if !missing.is_empty() {
        return Err(End::failed(format!(
            "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
            list(&missing),
            list(&present)
        )));
    }
    if brokers.is_empty() {
        brokers = present;
    }
    shell.say("Querying brokers for log directories information");
    let found = client.operation("describeLogDirs", async |client| describe(client, &brokers).await).await?;
    shell.say(format_args!("Received log directory information from brokers {}", list(&brokers)));
    shell.say(json(&found, &topics));
    Ok(())
}

fn list(ids: &BTreeSet<i32>) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

async fn describe(
    client: &mut Client,
    ids: &BTreeSet<i32>,
) -> Result<BTreeMap<i32, Vec<DescribeLogDirsResult>>, Error> {
    let mut found = BTreeMap::new();
    for id in ids {
        found.insert(*id, log_dirs(client, *id).await?);
    }
    Ok(found)
}

/// One line of JSON, with the keys in the order that existing scripts expect.
fn json(brokers: &BTreeMap<i32, Vec<DescribeLogDirsResult>>, topics: &BTreeSet<&str>) -> String {
    let quoted = |text: &str| Value::from(text).to_string();
    let dirs = |dirs: &[DescribeLogDirsResult]| {
        let dirs = dirs.iter().map(|dir| {
            let wanted = dir.topics.iter().filter(|topic| topics.is_empty() || topics.contains(&**topic.name));
            let partitions = wanted.flat_map(|topic| topic.partitions.iter().map(|partition| (&topic.name, partition)));
            let partitions = partitions.map(|(topic, partition)| {
                format!(
                    "{{\"partition\":{},\"size\":{},\"offsetLag\":{},\"isFuture\":{}}}",
                    quoted(&format!("{}-{}", **topic, partition.partition_index)),
                    partition.partition_size,
                    partition.offset_lag,
                    partition.is_future_key
                )
            });
            let partitions = partitions.collect::<Vec<_>>().join(",");
            let error =
                check(dir.error_code, None).err().map_or_else(|| "null".to_owned(), |error| quoted(&error.class));
            format!("{{\"partitions\":[{partitions}],\"error\":{error},\"logDir\":{}}}", quoted(&dir.log_dir))
        });
        dirs.collect::<Vec<_>>().join(",")
    };
    let brokers = brokers.iter().map(|(id, found)| format!("{{\"broker\":{id},\"logDirs\":[{}]}}", dirs(found)));
    format!("{{\"brokers\":[{}],\"version\":1}}", brokers.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsTopic};

    use super::*;
    use milena_client::{text, topic_name};

    #[test]
    fn json_has_the_order_of_kafka() {
        let partition = DescribeLogDirsPartition::default().with_partition_size(5);
        let topic =
            |name| DescribeLogDirsTopic::default().with_name(topic_name(name)).with_partitions(vec![partition.clone()]);
        let dir =
            DescribeLogDirsResult::default().with_log_dir(text("/a\"b")).with_topics(vec![topic("a"), topic("b")]);
        let broken = DescribeLogDirsResult::default().with_error_code(56);
        assert_eq!(
            json(&BTreeMap::from([(1, vec![dir, broken])]), &BTreeSet::from(["a"])),
            "{\"brokers\":[{\"broker\":1,\"logDirs\":[\
             {\"partitions\":[{\"partition\":\"a-0\",\"size\":5,\"offsetLag\":0,\"isFuture\":false}],\
             \"error\":null,\"logDir\":\"/a\\\"b\"},\
             {\"partitions\":[],\"error\":\"org.apache.kafka.common.errors.KafkaStorageException\",\"logDir\":\"\"}\
             ]}],\"version\":1}"
        );
    }
}
