//! What real clients say about a missing permission, and `kafka-acls.sh`.

use std::{net::Ipv4Addr, process::Command};

use serde_json::json;

use super::{enforce_acls, until_acl_count};
use crate::{
    Outcome,
    context::{Context, run_with_input},
    raw::acls::{May, On, allow, create_acls, delete_acls, deny, describe_acl},
};

/// Creates the topics `NAME-open`, `NAME-closed` (which is only described) and `NAME-hidden`. The group and the transactional id
/// `NAME-hidden` are denied, too.
fn prepare(context: &Context<'_>, name: &str) -> Outcome {
    let [open, closed, hidden] = ["open", "closed", "hidden"].map(|kind| format!("{name}-{kind}"));
    for topic in [&open, &closed, &hidden] {
        context.create_topic(topic, 1, &[])?;
    }
    let host = Ipv4Addr::LOCALHOST;
    let closed = [May::Read, May::Write, May::Delete].map(|operation| deny(host, operation, On::Topic, &closed));
    let hidden = [On::Topic, On::Group, On::TransactionalId].map(|resource| deny(host, May::All, resource, &hidden));
    enforce_acls(context, &[closed, hidden].concat())
}

pub(super) fn denied_kcat(context: &mut Context<'_>) -> Outcome {
    prepare(context, "kcat")?;
    for (step, words) in [
        ("produce", "-P -t kcat-open"),
        ("consume", "-C -t kcat-open -c 1 -q"),
        ("produce-denied", "-P -t kcat-closed"),
        ("consume-denied", "-C -t kcat-closed -e"),
        ("consume-hidden", "-C -t kcat-hidden -e"),
        ("group-denied", "-G kcat-hidden kcat-open -e"),
    ] {
        let mut command = Command::new("timeout");
        command.args(["60", "kcat", "-b", &context.cluster.bootstrap()]).args(words.split(' '));
        let (exit, stdout, stderr) = run_with_input(&mut command, "hello\n")?;
        // The other lines are librdkafka's log, with times.
        let said: Vec<&str> = stderr.lines().filter(|line| line.starts_with("% ")).collect();
        context.record(step, json!({"exit": exit, "stdout": stdout, "stderr": said}));
    }
    Ok(())
}

pub(super) fn denied_java(context: &mut Context<'_>) -> Outcome {
    prepare(context, "java")?;
    context.java_client("4.4.0", &["DeniedCalls"], &[&context.cluster.bootstrap()])
}

pub(super) fn acls_tool(context: &mut Context<'_>) -> Outcome {
    for (step, words) in [
        ("list-nothing", "--list"),
        ("add-cluster", "--add --cluster --allow-principal User:ANONYMOUS"),
        ("add", "--add --topic a --allow-principal User:alice --operation read --operation DescribeConfigs"),
        ("add-again", "--add --topic a --allow-principal User:alice --operation Read --operation Write"),
        ("add-deny", "--add --topic * --deny-principal User:bob --deny-host 127.0.0.8 --deny-host 127.0.0.9"),
        ("add-producer", "--add --producer --idempotent --topic b --transactional-id t --allow-principal User:bob"),
        (
            "add-consumer",
            "--add --consumer --topic a --group g --resource-pattern-type prefixed --allow-principal User:c",
        ),
        ("add-user", "--add --user-principal User:bob --operation CreateTokens --allow-principal User:alice"),
        ("add-token", "--add --delegation-token * --operation Describe --allow-principal User:alice"),
        ("list", "--list"),
        ("list-topic", "--list --topic a"),
        ("list-match", "--list --topic ab --resource-pattern-type match"),
        ("list-principal", "--list --principal User:bob"),
        ("remove", "--remove --force --topic a --allow-principal User:alice --operation Read"),
        ("remove-role", "--remove --force --producer --topic b --allow-principal User:bob"),
        ("remove-all", "--remove --force --topic ab --resource-pattern-type match"),
        ("list-the-rest", "--list"),
        ("no-action", "--topic a"),
        ("no-resource", "--add --allow-principal User:alice"),
        ("no-principal", "--add --topic a"),
        ("no-group", "--add --consumer --topic a --allow-principal User:alice"),
        ("wrong-principal", "--add --topic a --allow-principal alice"),
        ("wrong-pattern", "--add --topic a --allow-principal User:alice --resource-pattern-type any"),
        ("wrong-operation", "--add --group g --allow-principal User:alice --operation Write"),
        ("role-and-operation", "--add --producer --topic a --operation Read"),
    ] {
        acl_command(context, step, &format!("--bootstrap-server {} {words}", context.cluster.bootstrap()))?;
        // Kafka's broker learns of a change after the answer. It has this one when it has a later one.
        let mark = [allow(Ipv4Addr::LOCALHOST, May::Read, On::Group, "mark")];
        context.demand(3, &create_acls(&mark))?;
        until_acl_count(context, &mark[0], 1)?;
        context.demand(3, &delete_acls(describe_acl(&mark[0])))?;
        until_acl_count(context, &mark[0], 0)?;
    }
    acl_command(
        context,
        "controller",
        &format!("--bootstrap-controller {} --list --cluster", context.cluster.controller()),
    )?;
    enforce_acls(context, &[deny(Ipv4Addr::LOCALHOST, May::Alter, On::Cluster, "")])?;
    acl_command(
        context,
        "denied",
        &format!("--bootstrap-server {} --remove --force --cluster", context.cluster.bootstrap()),
    )
}

/// Records the output by paragraphs. Of an error it records the first line, which a stack trace or the options follow.
fn acl_command(context: &mut Context<'_>, step: &str, words: &str) -> Outcome {
    let printed = context.run_tool("org.apache.kafka.tools.AclCommand", &words.split(' ').collect::<Vec<_>>(), "")?;
    let stdout =
        if printed.exit_code == 0 { &printed.stdout } else { printed.stdout.lines().next().unwrap_or_default() };
    let mut paragraphs: Vec<Vec<&str>> =
        stdout.split("\n\n").map(|lines| lines.lines().map(str::trim).collect()).collect();
    // Kafka's order is that of hash sets. A heading for a principal stands before any resource.
    let heading = stdout.lines().find(|line| line.starts_with("ACLs for principal"));
    for lines in &mut paragraphs {
        lines.retain(|line| Some(*line) != heading);
        lines.sort_unstable();
    }
    paragraphs.sort();
    let stderr = printed.stderr.lines().next();
    context
        .record(step, json!({"exit": printed.exit_code, "heading": heading, "stdout": paragraphs, "stderr": stderr}));
    Ok(())
}
