//! `kafka-share-groups.sh` and `kafka-console-share-consumer.sh`.

use std::fs;

use kafka_protocol::messages::ShareGroupHeartbeatRequest;

use super::run_to_fail;
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{text, topic_name},
    scenarios::{
        Scenario, alone,
        cli::run,
        groups::{tools::filled, until_coordinated},
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[alone("cli/share-groups", SETTINGS, share_groups).about_one_node()];

/// A consumer gets its partitions soon, and a silent member stays.
const SETTINGS: Config = &[
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("group.share.max.session.timeout.ms", "600000"),
    ("group.share.session.timeout.ms", "600000"),
];

const SHARE_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";
const CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";

fn share_groups(context: &mut Context<'_>) -> Outcome {
    filled(context, "jobs", 1, 5)?;
    filled(context, "mails", 2, 1)?;
    until_coordinated(context, "workers")?;
    let reset = "--reset-offsets --group workers --topic";
    run(context, "reset-a-new-group", SHARE_GROUPS, &format!("{reset} jobs --to-earliest --execute"), "")?;

    let consume = "--topic jobs --group workers --timeout-ms 60000 --formatter-property print.offset=true \
                   --formatter-property print.delivery=true --command-property share.acquire.mode=record_limit \
                   --command-property max.poll.records=1 --max-messages";
    for (step, words) in [("accept", "2"), ("release", "1 --release"), ("reject", "1 --reject")] {
        run(context, step, CONSUMER, &format!("{consume} {words}"), "")?;
    }
    run_to_fail(context, "reject-and-release", CONSUMER, "--topic jobs --reject --release", "")?;

    join(context, "living", "mails")?;
    for (step, words) in [
        ("list", "--list"),
        ("list-states", "--list --state"),
        ("list-empty", "--list --state empty"),
        ("describe", "--describe --all-groups"),
        ("describe-verbose", "--describe --group workers --verbose"),
        ("describe-members", "--describe --all-groups --members"),
        ("describe-state", "--describe --all-groups --state"),
        ("reset-dry", &format!("{reset} jobs --to-datetime 2023-11-14T22:13:21.000 --dry-run")),
        ("reset-a-partition", &format!("{reset} mails:1 --to-earliest --execute")),
        ("reset-all-topics", "--reset-offsets --group workers --all-topics --to-latest --execute"),
        ("reset-of-the-living", "--reset-offsets --group living --all-topics --to-latest --execute"),
        ("delete-offsets", "--delete-offsets --group workers --topic jobs --topic unknown"),
        ("delete-offsets-of-the-living", "--delete-offsets --group living --topic mails"),
        ("describe-at-last", "--describe --group workers"),
        ("delete", "--delete --group workers --group living"),
        ("delete-unknown", "--delete --group unknown"),
    ] {
        run(context, step, SHARE_GROUPS, words, "")?;
    }
    run(context, "groups", "org.apache.kafka.tools.GroupsCommand", "--list --share", "")?;
    run(context, "configs", "org.apache.kafka.tools.ConfigCommand", "--describe --all --group living", "")?;
    save_and_restore(context)?;

    run_to_fail(context, "no-action", SHARE_GROUPS, "--group workers", "")?;
    run_to_fail(context, "reset-without-execute", SHARE_GROUPS, &format!("{reset} jobs --to-latest"), "")
}

/// Exports the start offsets of a new group, moves them, and resets them from the file.
fn save_and_restore(context: &mut Context<'_>) -> Outcome {
    let reset = |context: &mut Context<'_>, step: &str, words: &str| {
        run(context, step, SHARE_GROUPS, &format!("--reset-offsets --group saved {words}"), "")
    };
    reset(context, "reset-nothing", "--all-topics --to-latest --dry-run")?;
    reset(context, "reset-to-current-without-state", "--topic jobs --to-current --dry-run")?;
    reset(context, "reset-to-an-offset", "--topic jobs --to-offset 3 --execute")?;
    let file = context.cluster.scratch_dir().join("saved.csv");
    fs::write(&file, reset(context, "export", "--all-topics --to-current --export --dry-run")?)?;
    reset(context, "reset-behind-the-end", "--topic jobs --to-offset 99 --execute")?;

    let from_file = format!("--from-file {} --execute", file.display());
    reset(context, "reset-from-the-file", &from_file)?;
    reset(context, "reset-to-current", "--topic jobs --to-current --dry-run")?;
    fs::write(&file, "other,jobs,0,1\n")?;
    reset(context, "reset-from-the-file-of-another-group", &from_file)?;
    run_to_fail(context, "no-place", SHARE_GROUPS, "--reset-offsets --group saved --topic jobs --dry-run", "")
}

/// Adds a member that has partitions of the topic and fetches nothing.
fn join(context: &Context<'_>, group: &str, topic: &str) -> Outcome {
    let mut request = ShareGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text("member-a"))
        .with_subscribed_topic_names(Some(vec![topic_name(topic)]));
    until_coordinated(context, group)?;
    context.until("the member has partitions", |context| {
        let response = context.demand(1, &request)?;
        request.member_epoch = response.member_epoch;
        Ok(response.assignment.filter(|assignment| !assignment.topic_partitions.is_empty()).map(drop))
    })
}
