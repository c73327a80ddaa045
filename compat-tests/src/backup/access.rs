//! Permissions in the clusters, and stores that a backup cannot use.

use std::fs;

use super::{
    command::{self, Backup, PRUNE_ALL},
    histories::start_with_orders,
    proxy::{Request, is_upload},
    records::GROUP,
    restores::{require_closed, topic_names},
};
use crate::{
    Outcome,
    cluster::{STORES, free_port},
    mirroring::{
        groups,
        pair::Pair,
        program::{PASSWORD, tool},
        security::{PLAIN, add_listeners},
        topics::{self, ORDERS, PAYMENTS, Payer},
    },
    moving::site::{Side, Site},
    testbed::nodes::until,
    tiering::store::SECRET,
    zookeeper::setup::require,
};

/// Both clusters have TLS, SASL and ACLs. The user has only the permissions that the manual names.
pub(super) fn least_acls(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    let (run, restore) = (format!("run {}", secure(&pair.source)?), format!("restore {}", secure(&pair.target)?));
    start_with_orders(pair)?;
    let (source, target) = (&pair.source, &pair.target);
    groups::commit(source, GROUP, ORDERS, 7)?;
    topics::create(source, PAYMENTS, 1, &[])?;
    let payer = Payer::start(source, "none")?;
    payer.begin("committed")?;
    payer.commit()?;

    allow(source, "--operation Describe --operation DescribeConfigs --topic *")?;
    allow(source, "--operation Describe --group *")?;
    backup.launch(&run)?.refuses("Read")?;
    allow(source, "--operation Read --topic *")?;
    require(!backup.new_point(&run)?.atomic, "no hold without Write on its transactional id")?;
    allow(source, "--operation Write --transactional-id milena-backup")?;
    let point = backup.new_point(&run)?;
    require(point.atomic == (pair.source_side == Side::Milena), &format!("only Milena is atomic: {point:?}"))?;

    allow(target, "--operation Read --topic * --group *")?;
    backup.launch(&restore)?.refuses("Create")?;
    require(topic_names(target)?.is_empty(), "no topic without Create")?;
    allow(target, "--operation Create --topic *")?;
    backup.launch(&restore)?.refuses("Write")?;
    require_closed(target, ORDERS)?;
    allow(target, "--operation Write --topic *")?;
    backup.succeeds(&restore)?;
    [ORDERS, PAYMENTS]
        .iter()
        .try_for_each(|topic| topics::require_logs(target, topic, &topics::logs(source, topic)?))?;
    groups::require_offset(target, GROUP, 7)?;

    // Only the ACLs need a permission on the cluster.
    allow(source, "--operation Describe --cluster")?;
    backup.new_point(&run)?;
    pair.renew_target()?;
    backup.succeeds(&format!("{} --acls", command::restore(&pair.target)))?;
    let acls = tool(&pair.target, "acls --list")?;
    require(acls.contains("User:alice"), &format!("the saved ACLs, not {acls}"))
}

/// A saved group is deleted together with its ACL. Later points drop the group, and stay atomic.
pub(super) fn retired_group(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    let run = format!("run {}", secure(&pair.source)?);
    start_with_orders(pair)?;
    let (source, target) = (&pair.source, &pair.target);
    groups::commit(source, GROUP, ORDERS, 7)?;
    allow(source, &format!("--operation Read --operation DescribeConfigs --topic {ORDERS}"))?;
    allow(source, &format!("--operation Describe --group {GROUP}"))?;
    backup.new_point(&run)?;

    tool(source, &format!("consumer-groups --delete --group {GROUP}"))?;
    tool(source, &format!("acls --remove --force --group {GROUP}"))?;
    let point = backup.new_point(&run)?;
    require(point.atomic, &format!("an atomic point, not {point:?}"))?;
    backup.restore(target, &point)?;
    until("the target has no offset of the group", || {
        require(groups::committed(target, GROUP)?.offsets.is_empty(), "none")
    })
}

/// Adds a listener with TLS and SASL before the first start. Returns the options with which the user `alice` connects to it.
fn secure(site: &Site) -> Outcome<String> {
    let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
    let (users, file) = (address()?, site.node(1).scratch_dir().join("alice.properties"));
    add_listeners(site, &users, &address()?)?;
    let login = format!("sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} username=\"alice\" password=\"{PASSWORD}\";");
    fs::write(&file, format!("security.protocol=SASL_SSL\nssl.truststore.location={STORES}/ca.jks\n{login}\n"))?;
    Ok(format!("--bootstrap-server {users} --command-config {}", file.display()))
}

fn allow(site: &Site, acl: &str) -> Outcome {
    tool(site, &format!("acls --add --allow-principal User:alice {acl}")).map(drop)
}

/// Wrong credentials, another cluster's backup and a full store each get a clear error, and change no point.
pub(super) fn store_errors(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    let (source, target) = (&pair.source, &pair.target);
    let (points, objects) = ([backup.save(source)?], backup.objects("")?);
    topics::append(source, ORDERS, 0, 10)?;

    // The wrong secret contains the password, which no output may show.
    for words in [&command::run(source), &command::restore(target), "list", "verify", PRUNE_ALL] {
        backup.launch_with(words, |file| file.replace(SECRET, PASSWORD))?.refuses("403")?;
    }
    backup.launch(&command::run(target))?.refuses(source.cluster_id)?;
    require(backup.objects("")? == objects && topic_names(target)?.is_empty(), "the refusals change nothing")?;

    for folder in ["/backup/", "/points/"] {
        let running = backup.launch_held(&command::run(source), move |line| is_upload(line, folder))?;
        running.finish(Request::refuse_as_full)?.refuses("QuotaExceeded")?;
        require(backup.points()? == points, "no point in a full store")?;
        backup.succeeds("verify")?;
    }
    backup.restore(target, &backup.save(source)?)?;
    topics::require_logs(target, ORDERS, &topics::logs(source, ORDERS)?)
}
