//! `kafka-transactions`, and what `kafka-dump-log` reads in `__transaction_state`.

use super::{begin, finish};
use crate::{
    Outcome,
    context::Context,
    raw::{
        requests::Topic,
        transactions::{add_partitions, batch, produce_in},
    },
    scenarios::{
        Scenario, alone,
        cli::run,
        groups::tools::records_in,
        produce::{A_TIME, run_time},
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    // Without verification a client can leave a transaction that no coordinator knows.
    alone("cli/transactions", &[("transaction.partition.verification.enable", "false")], transactions),
    alone("cli/dump-transactions", &[("transaction.state.log.num.partitions", "1")], dump).about_one_node(),
];

const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";

fn transactions(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("cli-transactions", 2, &[])?;
    let topic = Topic { name: "cli-transactions", id };
    let mut connection = context.connect()?;
    let mut done = begin(context, "done", "done")?;
    let open = begin(context, "open", "open")?;
    let hanging = begin(context, "hanging", "hanging")?;
    for producer in [&done, &open] {
        let request = add_partitions(3, producer, &[(topic.name, &[0, 1])]);
        context.ask(format!("{}:add", producer.transactional_id), &mut connection, 3, &request)?;
        let request = produce_in(9, producer, topic, &[(0, batch(producer, 0, "x", run_time()))]);
        context.ask(format!("{}:produce", producer.transactional_id), &mut connection, 9, &request)?;
    }
    finish(context, "done:end", &mut connection, 3, &mut done, true)?;
    // Of long ago, so that no coordinator can still be at it.
    let request = produce_in(9, &hanging, topic, &[(1, batch(&hanging, 0, "hangs", A_TIME))]);
    context.ask("hanging:produce", &mut connection, 9, &request)?;
    for (step, words) in [
        ("list", "list"),
        ("list-longer-than", "list --duration-filter 3600000"),
        ("list-matching", "list --transactional-id-pattern d.*"),
        ("describe", "describe --transactional-id open"),
        ("describe-done", "describe --transactional-id done"),
        ("describe-unknown", "describe --transactional-id unknown"),
        ("producers", "describe-producers --topic cli-transactions --partition 1"),
        ("producers-of-a-broker", "describe-producers --broker-id 1 --topic cli-transactions --partition 0"),
        ("find-hanging", "find-hanging --broker-id 1"),
        ("find-hanging-in-a-topic", "find-hanging --topic cli-transactions"),
        ("abort", "abort --topic cli-transactions --partition 1 --start-offset 1"),
        ("abort-what-is-not-there", "abort --topic cli-transactions --partition 1 --start-offset 77"),
        ("find-nothing", "find-hanging --broker-id 1"),
        ("producers-after", "describe-producers --topic cli-transactions --partition 1"),
        ("terminate", "forceTerminateTransaction --transactionalId open"),
    ] {
        run(context, step, TRANSACTIONS, words, "")?;
    }
    Ok(())
}

fn dump(context: &mut Context<'_>) -> Outcome {
    let topic = "dump-transactions";
    context.create_topic(topic, 2, &[])?;
    let mut connection = context.connect()?;
    for version in [3, 5] {
        let name = format!("dump-v{version}");
        let mut producer = begin(context, &name, "producer")?;
        for committed in [true, false] {
            let step = |what: &str| format!("v{version}:{committed}:{what}");
            let request = add_partitions(3, &producer, &[(topic, &[0])]);
            context.ask(step("add"), &mut connection, 3, &request)?;
            let request = add_partitions(3, &producer, &[(topic, &[1])]);
            context.ask(step("add-more"), &mut connection, 3, &request)?;
            finish(context, &step("end"), &mut connection, version, &mut producer, committed)?;
        }
    }
    context.cluster.stop()?;
    records_in(context, "__transaction_state-0", "--transaction-log-decoder")
}
