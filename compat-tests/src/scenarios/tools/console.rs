//! The console producer, the console consumer and the two performance tests.

use super::{GROUPS_TOOL, TOPICS_TOOL, run_to_fail, three_transactions};
use crate::{
    Outcome,
    context::Context,
    scenarios::{Scenario, alone, cli::run},
};

pub(crate) const SCENARIOS: &[Scenario] =
    &[alone("cli/terminal", &[("offsets.topic.num.partitions", "1")], terminal).about_one_node()];

const PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";
const CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const PRODUCER_PERF: &str = "org.apache.kafka.tools.ProducerPerformance";
const CONSUMER_PERF: &str = "org.apache.kafka.tools.ConsumerPerformance";

fn terminal(context: &mut Context<'_>) -> Outcome {
    lines_and_formats(context)?;
    wrong_uses(context)?;
    offsets_of_a_group(context)?;
    three_transactions(context, "mixed")?;
    read_records(context, "read-committed", 1, "--topic mixed --isolation-level read_committed")?;
    read_records(context, "read-uncommitted", 3, "--topic mixed --property print.timestamp=true")?;
    performance(context)
}

fn write_lines(context: &mut Context<'_>, step: &str, words: &str, input: &str) -> Outcome {
    run(context, step, PRODUCER, &format!("{words} --request-timeout-ms 30000"), input).map(drop)
}

fn read_records(context: &mut Context<'_>, step: &str, count: usize, words: &str) -> Outcome {
    let limits = format!("--max-messages {count} --timeout-ms 60000 --command-property fetch.max.wait.ms=10");
    run(context, step, CONSUMER, &format!("{words} --from-beginning {limits}"), "").map(drop)
}

fn lines_and_formats(context: &mut Context<'_>) -> Outcome {
    context.create_topic("keys", 7, &[])?;
    let lines = ["", "a", "ab", "abc", "abcd", "abcde", "grüße", "ключ", "a key of several words"]
        .map(|key| key.to_owned() + "\tv\n");
    write_lines(context, "write-keys", "--topic keys --property parse.key=true --compression-codec", &lines.concat())?;
    read_records(
        context,
        "partitions",
        lines.len(),
        "--topic keys --property print.key=true --property print.partition=true",
    )?;

    context.create_topic("lines", 1, &[("max.message.bytes", "500")])?;
    let lenient =
        ["parse.key=true", "parse.headers=true", "null.marker=-", "ignore.error=true"].join(" --reader-property ");
    let lines = "a:1,b:-,c\tk\tfour\r\n-\t-\t-\nalone\rh:\tno key\n\nlast";
    write_lines(
        context,
        "write-lines",
        &format!("--topic lines --compression-codec zstd --reader-property {lenient}"),
        lines,
    )?;
    let lines = format!("before\n{}\n", "x".repeat(1000));
    write_lines(context, "write-one-too-large", "--topic lines --batch-size 0 --command-property acks=1", &lines)?;
    write_lines(context, "write-without-acks", "--topic lines --request-required-acks 0", "unanswered\n")?;
    let all = "print.offset=true print.epoch=true print.headers=true print.key=true key.separator=| headers.separator=; null.literal=NIL";
    read_records(context, "columns", 8, &format!("--topic lines --property {}", all.replace(' ', " --property ")))?;
    let numbers = "--topic lines --value-deserializer org.apache.kafka.common.serialization";
    read_records(context, "integers", 6, &format!("{numbers}.IntegerDeserializer --skip-message-on-error"))?;
    read_records(context, "no-long", 1, &format!("{numbers}.LongDeserializer"))?;
    read_records(context, "pattern", 1, r"--include (?!k)\p{Lower}+\Qs\E")?;
    run(context, "topics-by-pattern", TOPICS_TOOL, "--list --topic (?!__).*", "").map(drop)
}

fn wrong_uses(context: &mut Context<'_>) -> Outcome {
    let line = "x".repeat(600);
    for (step, class, words) in [
        ("no-topic", PRODUCER, "--sync"),
        ("no-key", PRODUCER, "--topic lines --reader-property parse.key=true"),
        ("equal-separators", PRODUCER, "--topic lines --reader-property headers.separator=:"),
        ("old-and-new", PRODUCER, "--topic lines --property a=b --reader-property a=b"),
        ("wrong-acks", PRODUCER, "--topic lines --request-required-acks 2"),
        ("too-large-for-the-topic", PRODUCER, "--topic lines --sync --timeout 0 --request-timeout-ms 30000"),
        ("too-large-for-a-request", PRODUCER, "--topic lines --sync --command-property max.request.size=100"),
        ("topic-and-pattern", CONSUMER, "--topic lines --include l.*"),
        ("offset-alone", CONSUMER, "--topic lines --offset 1"),
        ("wrong-offset", CONSUMER, "--topic lines --partition 0 --offset x"),
        ("group-and-partition", CONSUMER, "--topic lines --partition 0 --group a"),
        ("two-groups", CONSUMER, "--topic lines --group a --command-property group.id=b"),
        ("two-resets", CONSUMER, "--topic lines --from-beginning --command-property auto.offset.reset=latest"),
        ("no-count", CONSUMER_PERF, "--topic lines"),
    ] {
        run_to_fail(context, step, class, words, &line)?;
    }
    Ok(())
}

fn offsets_of_a_group(context: &mut Context<'_>) -> Outcome {
    run(context, "reset", GROUPS_TOOL, "--reset-offsets --group a,b --topic lines --to-offset 2 --execute", "")?;
    read_records(context, "group-goes-on", 2, "--topic lines --group a,b")?;
    let both = "--reset-offsets --group a,b --group a-name-of-more-than-24-letters";

    run(context, "export", GROUPS_TOOL, &format!("{both} --topic lines --to-current --export --dry-run"), "")?;
    run(context, "delete-offsets", GROUPS_TOOL, "--delete-offsets --group a,b --topic lines --topic unknown", "")?;
    let formatter = "org.apache.kafka.tools.consumer.GroupMetadataMessageFormatter";
    read_records(context, "internal", 1, &format!("--topic __consumer_offsets --partition 0 --formatter {formatter}"))
}

fn performance(context: &mut Context<'_>) -> Outcome {
    context.create_topic("perf", 1, &[])?;
    let words = "--topic perf --num-records 50 --payload-monotonic --throughput 1000 --warmup-records 10 \
                 --reporting-interval 600000 --key-distribution range --record-key-range 3 --random-seed 7 \
                 --transactional-id perf --producer-props linger.ms=1 batch.size=100";
    run(context, "perf-producer", PRODUCER_PERF, words, "")?;
    let words = "--topic perf --isolation-level read_committed --property print.key=true --property line.separator=,";
    read_records(context, "counted", 50, words)?;
    run(context, "perf-consumer", CONSUMER_PERF, "--topic perf --messages 50 --timeout 60000", "").map(drop)
}
