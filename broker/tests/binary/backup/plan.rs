//! The schemas, the DENY ACLs and the Streams applications of a restore, and its advice for topics that exist.

use milena_test_nodes::until;

use super::history::follow_first as follow;
use super::{Site, advised};
use crate::schema_registry::Http;
use crate::support::lone_node;

/// With an authorizer, the registry needs a listener for its logins.
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
    allow.everyone.if.no.acl.found=true
    sasl.enabled.mechanisms=PLAIN
    listener.name.users.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    user_admin=secret;";

/// A node with a registry. It shares the store of `source`.
fn with_registry(source: Option<&Site>, properties: &str) -> (Site, Http) {
    let mut nodes =
        lone_node(&format!("offsets.topic.num.partitions=1\noffsets.topic.replication.factor=1\n{properties}"));
    let mut registry = Http::of(&mut nodes, 1);
    if properties == AUTHORIZER {
        nodes.set(1, "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");
        nodes.add_listener(1, "USERS", "SASL_PLAINTEXT");
        registry = registry.logged_in("admin:secret");
    }
    nodes.start(1);
    let store = source.map_or_else(|| nodes.dir().join("store"), |source| source.store.clone());
    (Site { nodes, store }, registry)
}

/// A backup with the topic `t`, and with the schemas of `a` and `b` under the ids 1 and 2.
fn saved_schemas(properties: &str) -> (Site, Http) {
    let (site, registry) = with_registry(None, properties);
    assert_eq!(["a", "b"].map(|subject| id(&registry, subject)), [1, 2]);
    site.nodes.run("topics --create --topic t");
    site.produce("t", "a\nb\n");
    site.backup("run");
    (site, registry)
}

#[track_caller]
fn id(registry: &Http, subject: &str) -> i64 {
    let (status, body) = registry.register(subject);
    assert_eq!(status, 200, "{body}");
    body["id"].as_i64().unwrap()
}

fn topics(site: &Site) -> String {
    site.nodes.run("topics --list --exclude-internal").replace('\n', " ")
}

/// A plain restore left the schemas out, and the first producer got the id of a saved schema for its own.
#[test]
fn the_schemas_come_back_into_the_topic_of_the_clusters_registry() {
    let (source, _) = saved_schemas("");
    let (target, registry) = with_registry(Some(&source), "schema.registry.topic=ids");
    target.backup("restore --topics t --as copy");
    assert_eq!(topics(&target), "copy ids ");
    assert!(id(&registry, "new") > 100_000);
    assert_eq!(id(&registry, "b"), 2);

    // Another point finds the same ids.
    source.backup("run");
    assert!(target.backup("restore --schemas").contains("the cluster has all saved ids"));
}

#[test]
fn the_schemas_are_added_to_a_topic_that_has_none() {
    let (source, _) = saved_schemas("");
    let (target, registry) = with_registry(Some(&source), "");
    target.nodes.run("topics --create --topic _schemas");
    target.backup("restore --dry-run");
    assert_eq!(target.nodes.run("get-offsets --topic _schemas"), "_schemas:0:0\n");

    target.backup("restore");
    assert!(id(&registry, "new") > 100_000);
    assert_eq!(["b", "a"].map(|subject| id(&registry, subject)), [2, 1]);
}

#[test]
fn an_id_that_names_or_may_get_another_schema_is_refused() {
    let (source, _) = saved_schemas("");
    let (target, registry) = with_registry(Some(&source), "");
    assert_eq!(id(&registry, "a"), 1);
    target.refuses("restore", "lacks the saved ids 2,");
    assert_eq!(id(&registry, "other"), 2);
    let refusal = target.refuses("restore --topics t --as copy", "other schemas under the saved ids 2.");
    assert!(advised(&refusal).is_empty(), "{refusal}");
    assert_eq!(topics(&target), "_schemas ");

    assert!(target.backup("restore --allow-schema-conflicts").contains("Warning: the cluster's registry"));
    target.backup("restore --topics t --as copy --no-schemas");
    assert_eq!(id(&registry, "other"), 2);
}

#[test]
fn a_topic_comes_back_into_its_own_cluster_without_a_permission_on_the_schemas() {
    let (site, registry) = saved_schemas(AUTHORIZER);
    assert_eq!(id(&registry, "newer"), 3);
    assert!(site.backup("restore --topics t --as first").contains("still the saved topic"));

    site.nodes.run("acls --add --allow-principal User:admin --operation All --topic _schemas");
    until("the schemas are hidden", || (!topics(&site).contains("_schemas")).then_some(()));
    site.nodes.run("topics --delete --topic t");
    site.refuses("restore", "you may not read _schemas");
    assert!(site.backup("restore --topics t").contains("you may not read _schemas"));
    assert_eq!(site.consume("t", 2), "0=a 1=b ");
}

/// The restore opened the topics, and only then advised the command that created their DENY ACLs.
#[test]
fn no_topic_opens_before_its_saved_denial_exists() {
    let (site, _) = with_registry(None, AUTHORIZER);
    site.nodes.run("topics --create --topic t");
    site.nodes.run("acls --add --allow-principal User:* --operation All --topic *");
    site.nodes.run("acls --add --deny-principal User:eve --operation Read --topic t");
    site.backup("run");

    let refusal = site.refuses("restore --topics t", "already exists");
    assert!(advised(&refusal).iter().all(|line| !line.contains("--as")), "{refusal}");
    site.refuses("restore --topics t --as copy", "lacks saved DENY ACLs for copy");
    site.backup("restore --topics t --as copy --no-acls");
    assert!(refusal.contains("To keep t, add its saved DENY ACLs for another name"), "{refusal}");
    site.nodes.run("acls --add --deny-principal User:eve --operation Read --topic guarded");
    site.backup("restore --topics t --as guarded");
    site.nodes.run("topics --delete --topic guarded");

    site.nodes.run("acls --remove --force --topic t");
    site.nodes.run("topics --delete --topic t");
    let refusal = site.refuses("restore", "lacks saved DENY ACLs for t");
    assert_eq!(topics(&site), "copy ");
    follow(advised(&refusal)[0]);
    assert!(site.nodes.run("acls --list --topic t").contains("User:eve"));
    assert_eq!(topics(&site), "copy t ");

    site.nodes.run("acls --remove --force --topic t");
    site.nodes.run("topics --delete --topic t");
    site.nodes.run("topics --create --topic t");
    let refusal = site.refuses("restore --acls", "already exists");
    follow(&format!("{} --yes", advised(&refusal)[0]));
    assert!(site.nodes.run("acls --list --topic t").contains("User:eve"));
}

#[test]
fn the_advice_for_one_topic_brings_back_no_acl_of_another() {
    let (site, _) = with_registry(None, AUTHORIZER);
    for topic in ["t", "u"] {
        site.nodes.run(&format!("topics --create --topic {topic}"));
    }
    site.nodes.run("acls --add --allow-principal User:* --operation All --topic t --topic u");
    site.nodes.run("acls --add --deny-principal User:eve --operation Read --topic t");
    site.backup("run");
    assert!(site.backup("restore --topics u --as copy --dry-run").contains("this cluster has none for copy."));

    site.nodes.run("acls --remove --force --topic t --topic u");
    site.nodes.run("topics --delete --topic t");
    let refusal = site.refuses("restore --topics t", "lacks saved DENY ACLs for t");
    let [acls, restore] = advised(&refusal)[..] else { panic!("{refusal}") };
    follow(&format!("{acls} --yes"));
    follow(restore);
    assert_eq!(topics(&site), "t u ");
    assert!(site.nodes.run("acls --list --topic t").contains("User:eve"));
    assert!(!site.nodes.run("acls --list --topic u").contains("User:*"));
}

#[test]
fn a_repeated_restore_of_everything_advises_no_deletion() {
    let site = Site::with_topic();
    site.backup("run");
    site.nodes.run("topics --delete --topic t");
    site.backup("restore");

    let refusal = site.refuses("restore", "from a finished restore");
    assert!(!refusal.contains("--delete"), "{refusal}");
    site.refuses("restore --topics t", "--delete");
}

#[test]
fn each_command_for_a_topic_that_exists_works() {
    let site = Site::with_topic();
    for topic in ["a.b", "axb"] {
        site.nodes.run(&format!("topics --create --topic {topic}"));
    }
    site.produce("a.b", "old\n");
    site.backup("run");
    site.nodes.run("topics --delete --topic t");
    let refusal = site.refuses("restore", "a.b, axb already exist");
    assert!(!refusal.contains("--delete"), "a restore of everything deletes no original: {refusal}");

    let refusal = site.refuses("restore --topics a.b,t", "stop all producers");
    let [beside, others, delete, again] = advised(&refusal)[..] else { panic!("{refusal}") };
    follow(beside);
    assert_eq!(site.consume("a.b.restored", 1), "0=old ");
    follow(others);
    assert_eq!(site.consume("t", 2), "0=a 1=b ");

    // A point after the deletion must not change what the last command restores.
    site.nodes.run("topics --delete --topic t");
    follow(delete);
    assert_eq!(topics(&site), "a.b.restored axb ");
    site.backup("run");
    follow(again);
    assert_eq!(site.consume("a.b", 1), "0=old ");
}

/// An application kept its local state, which was newer than the restored changelog, and counted records twice.
#[test]
fn a_restore_leads_to_all_state_of_a_streams_application() {
    const CHANGELOG: &str = "my-app-counts-changelog";
    let site = Site::with_topic();
    site.nodes.run(&format!("topics --create --topic {CHANGELOG}"));
    site.produce(CHANGELOG, "1\n");
    site.nodes.run("consumer-groups --group my-app --topic t --reset-offsets --to-offset 1 --execute");
    site.backup("run");
    site.produce(CHANGELOG, "2\n");
    assert!(!site.backup("restore --topics t --as copy").contains("state"));

    site.nodes.run("topics --delete --topic t");
    let planned = site.backup("restore --topics t --dry-run");
    let restored = site.backup("restore --topics t");
    assert_eq!(advised(&planned), advised(&restored));
    let last = restored.lines().last().unwrap();
    assert!(last.contains("delete their local state on every instance: my-app."), "{restored}");
    assert!(restored.contains("An output topic that is not restored keeps the results"), "{restored}");
    let [delete, restore] = advised(&restored)[..] else { panic!("{restored}") };
    follow(delete);
    assert!(follow(restore).contains("local state"));
    assert_eq!(site.nodes.run(&format!("get-offsets --topic {CHANGELOG}")), format!("{CHANGELOG}:0:1\n"));
}
