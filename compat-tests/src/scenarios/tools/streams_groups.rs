//! `kafka-streams-groups.sh` and `kafka-streams-application-reset.sh`.

use milena_protocol::messages::streams_group::{StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology};

use super::{TOPICS_TOOL, run_to_fail};
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{
        groups::{Identity, commit, committed},
        requests::Topic,
    },
    scenarios::{
        Scenario, alone,
        cli::run,
        groups::{
            tools::{filled, living_member},
            until_coordinated,
        },
    },
};

pub(crate) const SCENARIOS: &[Scenario] = &[alone("cli/streams-groups", SETTINGS, streams_groups).about_one_node()];

/// A member gets its tasks at once, and stays while it is silent.
const SETTINGS: Config = &[
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.max.session.timeout.ms", "600000"),
    ("group.streams.session.timeout.ms", "600000"),
];

const STREAMS_GROUPS: &str = "org.apache.kafka.tools.streams.StreamsGroupCommand";
const RESETTER: &str = "org.apache.kafka.tools.StreamsResetter";

fn streams_groups(context: &mut Context<'_>) -> Outcome {
    filled(context, "words", 2, 5)?;
    for topic in ["app-words-repartition", "app-counts-changelog"] {
        filled(context, topic, 2, 1)?;
    }
    let member = join(context)?;
    let who = Identity {
        group: "app".to_owned(),
        member_id: "member-a".to_owned(),
        generation: member.member_epoch,
        ..Identity::default()
    };
    let words = Topic { name: "words", id: uuid::Uuid::nil() };
    context.demand(9, &commit(9, &who, words, vec![committed(0, 3), committed(1, 5)]))?;

    let reset = "--reset-offsets --group app";
    for (step, words) in [
        ("list-states", "--list --state"),
        ("describe", "--describe --group app"),
        ("describe-verbose", "--describe --all-groups --verbose"),
        ("members", "--describe --group app --members"),
        ("members-verbose", "--describe --group app --members --verbose"),
        ("state", "--describe --group app --state --verbose"),
        ("topology", "--describe --group app --topology"),
        ("reset-of-the-living", &format!("{reset} --all-input-topics --to-earliest --execute")),
        ("delete-the-living", "--delete --group app"),
    ] {
        run(context, step, STREAMS_GROUPS, words, "")?;
    }
    run_to_fail(context, "two-views", STREAMS_GROUPS, "--describe --group app --topology --members", "")?;
    run_to_fail(context, "topology-of-a-list", STREAMS_GROUPS, "--list --topology", "")?;
    run(context, "groups", "org.apache.kafka.tools.GroupsCommand", "--list --streams", "")?;

    context.demand(0, &StreamsGroupHeartbeatRequest { member_epoch: -1, ..member })?;
    run_to_fail(context, "no-scope", STREAMS_GROUPS, &format!("{reset} --to-latest --dry-run"), "")?;
    for (step, words) in [
        ("empty-state", "--describe --group app --state"),
        ("empty", "--describe --group app"),
        ("reset-shift", &format!("{reset} --input-topic words:0 --shift-by -2 --execute")),
        ("reset-of-another-topic", &format!("{reset} --input-topic app-counts-changelog --to-latest --dry-run")),
        ("reset-export", &format!("{reset} --all-input-topics --to-current --export --dry-run")),
        ("delete-offsets", "--delete-offsets --group app --all-input-topics"),
        ("delete", "--delete --group app --delete-all-internal-topics"),
        ("delete-unknown", "--delete --group unknown"),
    ] {
        run(context, step, STREAMS_GROUPS, words, "")?;
    }
    run_to_fail(context, "no-execute", STREAMS_GROUPS, &format!("{reset} --all-input-topics --to-latest"), "")?;
    application_reset(context)
}

/// Adds a member that runs all tasks of a word count. Returns its next heartbeat.
fn join(context: &Context<'_>) -> Outcome<StreamsGroupHeartbeatRequest> {
    let internal = |name: &str| vec![TopicInfo { name: name.into(), ..TopicInfo::default() }];
    let split = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["words".into()],
        repartition_sink_topics: vec!["app-words-repartition".into()],
        ..Subtopology::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal("app-words-repartition"),
        state_changelog_topics: internal("app-counts-changelog"),
        ..Subtopology::default()
    };
    let beat =
        StreamsGroupHeartbeatRequest { group_id: "app".into(), member_id: "member-a".into(), ..Default::default() };
    let request = StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 600_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![split, count] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process-a".into()),
        ..beat.clone()
    };

    until_coordinated(context, "app")?;
    let response = context.demand(0, &request)?;
    if response.active_tasks.as_ref().is_none_or(Vec::is_empty) {
        return Err(format!("StreamsGroupHeartbeat: {response:?}").into());
    }
    Ok(StreamsGroupHeartbeatRequest { member_epoch: response.member_epoch, ..beat })
}

/// An application of the classic protocol whose last member has not left.
fn application_reset(context: &mut Context<'_>) -> Outcome {
    for topic in ["old-input", "old-counts-changelog", "older-counts-changelog"] {
        filled(context, topic, 1, 5)?;
    }
    living_member(context, "old", "old-input", &[0])?;

    let reset = "--application-id old --input-topics old-input";
    for (step, words) in [
        ("application-dry", "--application-id older --input-topics old-input,unknown --to-offset 9 --dry-run"),
        ("application-forced", &format!("{reset} --force")),
    ] {
        run(context, step, RESETTER, words, "")?;
    }
    context.until_gone("old-counts-changelog")?;
    run(context, "application-shifted", RESETTER, &format!("{reset} --shift-by 2 --dry-run"), "")?;
    run_to_fail(context, "application-not-internal", RESETTER, "--application-id older --internal-topics words", "")?;
    run(context, "topics-at-last", TOPICS_TOOL, "--list --exclude-internal", "").map(drop)
}
