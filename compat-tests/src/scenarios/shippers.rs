//! Log and metric shippers that know nothing of Milena: Debian's rsyslog and Telegraf.

use std::{fs, io::Write, net::TcpStream, path::Path, process::Command};

use serde_json::Value;

use super::{Scenario, before_4, rdkafka_client::consume, shared};
use crate::{Outcome, cluster::free_port, context::Context, daemon::Daemon, raw::groups::offsets_of};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("shippers/rsyslog", rsyslog).with_clients(),
    shared("shippers/telegraf", telegraf).with_clients(),
    // Without a version it speaks that of 0.10.2, which Kafka 4 no longer does.
    before_4("shippers/telegraf-to-telegraf", |context| telegraf_to_telegraf(context, None)).with_clients(),
    shared("shippers/telegraf-to-telegraf-2.8.0", |context| telegraf_to_telegraf(context, Some("2.8.0")))
        .with_clients(),
    shared("shippers/telegraf-to-telegraf-4.0.0", |context| telegraf_to_telegraf(context, Some("4.0.0")))
        .with_clients(),
];

const MESSAGES: usize = 20;

fn rsyslog(context: &mut Context<'_>) -> Outcome {
    let dir = context.cluster.scratch_dir().to_path_buf();
    let port = free_port()?;
    let config = dir.join("rsyslog.conf");
    fs::write(
        &config,
        format!(
            "global(workDirectory=\"{dir}\")\n\
             module(load=\"imtcp\")\n\
             module(load=\"omkafka\")\n\
             template(name=\"message\" type=\"string\" string=\"%hostname% %syslogtag%%msg%\")\n\
             input(type=\"imtcp\" port=\"{port}\" address=\"127.0.0.1\")\n\
             action(type=\"omkafka\" broker=[\"{broker}\"] topic=\"syslog\" key=\"k1\" partitions.auto=\"on\" template=\"message\"\n\
             \x20 confParam=[\"compression.codec=lz4\",\"acks=all\"] resubmitOnFailure=\"on\" keepFailedMessages=\"on\"\n\
             \x20 failedMsgFile=\"{dir}/failed\")\n",
            dir = dir.display(),
            broker = context.cluster.bootstrap()
        ),
    )?;
    let mut command = Command::new("rsyslogd");
    if !Path::new("/usr/sbin/rsyslogd").exists() {
        return Err("rsyslogd is not installed".into());
    }
    let _daemon = Daemon::start(command.arg("-n").arg("-f").arg(&config).arg("-i").arg(dir.join("rsyslog.pid")))?;
    let mut stream = context.until("rsyslog listens", |_| Ok(TcpStream::connect(("127.0.0.1", port)).ok()))?;
    for number in 0..MESSAGES {
        // Without a year, rsyslog may choose a date in the future, and the broker refuses such a record.
        writeln!(stream, "<13>2024-10-11T22:14:15Z somehost app: message {number}")?;
    }
    stream.flush()?;
    let bootstrap = context.cluster.bootstrap();
    let seen = consume(&bootstrap, "syslog", MESSAGES)?;
    context.record("read-back", seen);
    Ok(())
}

fn telegraf(context: &mut Context<'_>) -> Outcome {
    run_telegraf(context, "as-it-comes", "telegraf", "")
}

/// Some metrics through Telegraf into a topic, with more settings of its `outputs.kafka`; read back by librdkafka.
pub(crate) fn run_telegraf(context: &mut Context<'_>, step: &str, topic: &str, more: &str) -> Outcome {
    let dir = context.cluster.scratch_dir().to_path_buf();
    let metrics: Vec<String> = (0..MESSAGES)
        .map(|number| format!("cpu,core=c{number} value={number}i 17000000000{number:02}000000"))
        .collect();
    fs::write(dir.join("metrics"), metrics.join("\n") + "\n")?;
    let config = dir.join("telegraf.conf");
    fs::write(
        &config,
        format!(
            "[agent]\n  omit_hostname = true\n\
             [[inputs.file]]\n  files = [\"{}\"]\n  data_format = \"influx\"\n\
             [[outputs.kafka]]\n  brokers = [\"{}\"]\n  topic = \"{topic}\"\n  {more}\n",
            dir.join("metrics").display(),
            context.cluster.bootstrap()
        ),
    )?;
    context.program(step, telegraf_command(context).arg("--config").arg(&config).arg("--once"), "")?;
    let bootstrap = context.cluster.bootstrap();
    let seen = consume(&bootstrap, topic, MESSAGES)?;
    context.record(format!("{step}:read-back"), seen);
    Ok(())
}

/// Metrics through `outputs.kafka` and `inputs.kafka_consumer` into a file; the consumer is stopped and restarted.
fn telegraf_to_telegraf(context: &mut Context<'_>, version: Option<&str>) -> Outcome {
    let dir = context.cluster.scratch_dir().to_path_buf();
    let topic = format!("telegraf-{}", version.unwrap_or("unset"));
    context.create_topic(&topic, 1, &[])?;
    let setting = |key: &str| version.map_or_else(String::new, |version| format!("{key} = \"{version}\""));
    let (config, arrived) = (dir.join(format!("{topic}.conf")), dir.join(format!("{topic}.arrived")));
    fs::write(
        &config,
        format!(
            "[agent]\n  omit_hostname = true\n  flush_interval = \"200ms\"\n\
             [[inputs.kafka_consumer]]\n  brokers = [\"{}\"]\n  topics = [\"{topic}\"]\n  data_format = \"influx\"\n\
             \x20 consumer_group = \"{topic}\"\n  {}\n\
             [[outputs.file]]\n  files = [\"{}\"]\n  data_format = \"influx\"\n",
            context.cluster.bootstrap(),
            setting("kafka_version"),
            arrived.display()
        ),
    )?;
    for (step, expected) in [("first", MESSAGES), ("restarted", 2 * MESSAGES)] {
        run_telegraf(context, step, &topic, &setting("version"))?;
        let mut consumer = Daemon::start(telegraf_command(context).arg("--config").arg(&config))?;
        consumer.until("the metrics", |_| Ok((lines(&arrived).len() >= expected).then_some(())))?;
        // What it has not committed when it stops comes again.
        context.until("the offsets", |context| {
            let response = context.demand(7, &offsets_of(7, &topic, None))?;
            let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(rows.any(|row| row.committed_offset >= expected as i64).then_some(()))
        })?;
        consumer.stop()?;
    }
    context.record("arrived", lines(&arrived).into_iter().map(Value::from).collect());
    Ok(())
}

fn telegraf_command(context: &Context<'_>) -> Command {
    Command::new(context.tools.dir.join("telegraf/bin/telegraf"))
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}
