//! Group offsets, configs, ACLs, quotas and users: with topics, and alone with `--only`.

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{
    ApiKey, GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use milena_test_nodes::{Process, run_line, until};

use super::Site;
use crate::client::{Client, text, topic_name};
use crate::support::until_equal;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                          allow.everyone.if.no.acl.found=true";

/// Runs the last advised command of `milena backup`. Without a terminal it only advises itself with `--yes`, which runs
/// next.
#[track_caller]
pub(super) fn follow(output: &str) {
    let last = |output: &str| output.lines().rfind(|line| line.starts_with("  milena backup")).map(run_line);
    let asked = last(output).expect(output);
    assert!(asked.code == Some(1) && asked.stderr.contains("no terminal"), "{asked:?}");
    let ran = last(&asked.stderr).unwrap();
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

fn restart_with(site: &mut Site, properties: &str) {
    site.nodes.set_all(properties);
    site.nodes.restart(1);
}

fn reset(site: &Site, group: &str, topic: &str, to: i64) {
    site.nodes
        .run(&format!("consumer-groups --group {group} --topic {topic} --reset-offsets --to-offset {to} --execute"));
}

/// The offset in partition 0, and the length of its metadata.
fn committed(site: &Site, group: &str, topic: &str) -> Option<(i64, usize)> {
    let mut client = Client::connect(site.nodes.address(1));
    let request = OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(None);
    let response = until("the coordinator responds", || {
        client.send(ApiKey::OffsetFetch, 7, &request);
        Some(client.receive::<OffsetFetchResponse>(ApiKey::OffsetFetch, 7)).filter(|it| it.error_code == 0)
    });
    let partition = response.topics.iter().find(|it| it.name == topic_name(topic))?.partitions.first()?;
    Some((partition.committed_offset, partition.metadata.as_deref().unwrap_or_default().len()))
}

#[track_caller]
fn until_shown(site: &Site, words: &str, part: &str) {
    until_equal(&true, || site.nodes.run(words).contains(part));
}

#[test]
fn a_wrong_offset_reset_is_undone_after_a_confirmation() {
    let site = Site::with_topic();
    let groups = ["active", "excluded", "g"];
    for group in groups {
        reset(&site, group, "t", 1);
    }
    site.backup("run");
    for group in groups {
        reset(&site, group, "t", 0);
    }
    let mut member = Process::spawn("consumer", &mut site.nodes.command("console-consumer --topic t --group active"));
    member.until_printed("a");
    until_shown(&site, "consumer-groups --describe --group active --state", "Stable");

    let restore = "restore --only groups --exclude-groups ex.*";
    assert!(site.backup(&format!("{restore} --dry-run --yes")).contains("t-0: 0 -> 1"));
    assert!(site.refuses(restore, "no terminal").contains("choose an earlier one with --at"));
    assert_eq!(committed(&site, "g", "t"), Some((0, 0)));

    site.refuses(&format!("{restore} --yes"), "active. The group has members");
    assert_eq!([committed(&site, "g", "t"), committed(&site, "excluded", "t")], [Some((1, 0)), Some((0, 0))]);
}

#[test]
fn saved_offsets_are_not_committed_for_a_topic_that_was_created_again() {
    let site = Site::with_topic();
    site.nodes.run("topics --create --topic u");
    site.produce("u", "a\nb\n");
    reset(&site, "g", "t", 1);
    reset(&site, "g", "u", 1);
    site.backup("run");
    site.nodes.run("topics --delete --topic u");
    site.nodes.run("topics --create --topic u");
    site.produce("u", "x\ny\n");
    reset(&site, "g", "t", 2);
    reset(&site, "g", "u", 0);

    let output = site.refuses("restore --only groups --yes", "u is neither the saved topic");
    assert_eq!(committed(&site, "g", "t"), Some((2, 0)));
    follow(&output);
    assert_eq!([committed(&site, "g", "t"), committed(&site, "g", "u")], [Some((1, 0)), Some((0, 0))]);
}

/// One such group kept all topics closed.
#[test]
fn refused_groups_do_not_stop_a_restore_and_get_their_offsets_later() {
    let mut site = Site::with_topic();
    restart_with(&mut site, &format!("{AUTHORIZER}\noffset.metadata.max.bytes=8000"));
    for group in ["denied", "good", "large"] {
        reset(&site, group, "t", 1);
    }
    let metadata = Some(text(&"m".repeat(6_000)));
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(2).with_committed_metadata(metadata);
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name("t")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text("large"))).with_topics(vec![topic]);
    let mut client = Client::connect(site.nodes.address(1));
    client.send(ApiKey::OffsetCommit, 8, &request);
    assert_eq!(client.receive::<OffsetCommitResponse>(ApiKey::OffsetCommit, 8).topics[0].partitions[0].error_code, 0);
    site.backup("run");

    site.nodes.run("topics --delete --topic t");
    until_equal(&None, || committed(&site, "denied", "t"));
    site.nodes.run("acls --add --deny-principal User:ANONYMOUS --operation All --group denied");
    restart_with(&mut site, "offset.metadata.max.bytes=4096");
    let output = site.refuses("restore", "Keep these consumers stopped");
    assert_eq!(site.consume("t", 2), "0=a 1=b ");
    assert_eq!([committed(&site, "good", "t"), committed(&site, "large", "t")], [Some((1, 0)), Some((2, 0))]);

    site.nodes.run("acls --remove --force --group denied");
    restart_with(&mut site, "offset.metadata.max.bytes=8000");
    follow(&output);
    assert_eq!([committed(&site, "denied", "t"), committed(&site, "large", "t")], [Some((1, 0)), Some((2, 6_000))]);
}

#[test]
fn a_config_that_may_delete_records_needs_a_second_command() {
    let site = Site::with_topic();
    site.nodes.run("configs --alter --topic t --add-config retention.ms=3600000,max.message.bytes=5000");
    site.backup("run");
    site.nodes.run("configs --alter --topic t --add-config retention.ms=-1,max.message.bytes=7,segment.ms=9000000");
    let describe = "configs --describe --topic t";
    assert!(site.backup("restore --only retention --yes").contains("no restores of this point"));

    let output = site.refuses("restore --only configs --yes", "max.message.bytes: 7 -> 5000");
    assert!(output.contains("segment.ms: 9000000 -> 604800000 (default)"), "{output}");
    until_shown(&site, describe, "max.message.bytes=5000 ");
    let configs = site.nodes.run(describe);
    assert!(configs.contains("retention.ms=-1 ") && !configs.contains("segment.ms"), "{configs}");
    follow(&output);
    until_shown(&site, describe, "retention.ms=3600000 ");
}

#[test]
fn one_command_sets_all_suspended_retentions_back() {
    let site = Site::with_topic();
    site.nodes.run("topics --create --topic u --config retention.bytes=1");
    site.produce("u", "a\n");
    site.nodes.run("configs --alter --topic t --add-config retention.ms=1");
    site.backup("run");
    site.nodes.run("topics --delete --topic t|u");
    let output = site.backup("restore");
    assert_eq!(output.lines().filter(|line| line.contains("--only retention")).count(), 1, "{output}");
    assert!(output.contains("u gets retention.bytes=-1 instead of 1,"), "{output}");

    // The newest point now has the retentions that are off.
    site.backup("run");
    follow(&output);
    until_shown(&site, "configs --describe --topic t", "retention.ms=1 ");
    until_shown(&site, "configs --describe --topic u", "retention.bytes=1 ");
}

#[test]
fn acls_and_quotas_come_back_and_missing_users_are_listed() {
    let mut site = Site::with_topic();
    restart_with(&mut site, AUTHORIZER);
    let ann = "--entity-type users --entity-name ann";
    let allow =
        |resource: &str| site.nodes.run(&format!("acls --add --allow-principal User:* --operation All {resource}"));
    allow("--topic lost");
    allow("--topic revoked");
    site.nodes.run(&format!("configs --alter {ann} --add-config producer_byte_rate=1000"));
    site.nodes.run(&format!("configs --alter {ann} --add-config SCRAM-SHA-512=[password=old]"));
    site.backup("run");

    site.nodes.run("acls --remove --force --topic lost --topic revoked");
    allow("--topic newer");
    site.nodes.run(&format!("configs --alter {ann} --add-config producer_byte_rate=5,consumer_byte_rate=6"));
    site.nodes.run(&format!("configs --alter {ann} --delete-config SCRAM-SHA-512"));
    let output = site.backup("restore --only acls,quotas --exclude-topics revoked --yes");
    assert!(output.contains("producer_byte_rate of user ann: 5 -> 1000"), "{output}");
    let describe = format!("configs --describe {ann}");
    until_shown(&site, &describe, "producer_byte_rate=1000");
    until_shown(&site, &describe, "consumer_byte_rate=6");
    let acls = site.nodes.run("acls --list");
    assert!(acls.contains("lost") && acls.contains("newer") && !acls.contains("revoked"), "{acls}");

    let command = output.lines().find(|line| line.starts_with("  milena configs")).unwrap();
    assert_ne!(run_line(command).code, Some(0), "the command has no password of its own");
    assert_eq!(run_line(&format!("PASSWORD_1=new; {command}")).code, Some(0), "{command}");
    until_shown(&site, &describe, "SCRAM-SHA-512");

    site.nodes.run(&format!("configs --alter {ann} --delete-config producer_byte_rate"));
    site.nodes.run("topics --delete --topic t");
    assert!(!site.backup("restore --quotas").contains("SCRAM"));
    until_shown(&site, &describe, "producer_byte_rate=1000");

    allow("--cluster");
    site.nodes.try_run("acls --add --deny-principal User:* --operation Describe --operation DescribeConfigs --cluster");
    let ran = site.try_backup("run");
    assert!(ran.code == Some(0) && ran.stderr.contains("Quotas are not saved"), "{ran:?}");
    site.refuses("restore --only quotas --yes", "The point has no quotas");
}
