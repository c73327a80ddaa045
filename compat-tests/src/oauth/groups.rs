//! Keycloak's groups allow and deny real clients on three nodes, also after a removal from a group.
//!
//! A client's program gets the servers, the token endpoint, the account and its secret. It keeps its producer, and
//! prints one line for each line of input. That line says whether it may write to and read each of the three
//! partitions of `orders`, and whether it may create a topic: `allowed`, `denied` or another error for each.

use std::{fmt::Write as _, process::Command, time::Duration};

use super::{MODULE, STRIMZIS_PRINCIPALS, class_path, keycloak::Keycloak, strimzis_listener};
use crate::{
    Outcome,
    cluster::{Release, SOURCES, Tools, free_port},
    daemon::Daemon,
    java,
    mirroring::{
        program::{PASSWORD, tool},
        topics,
    },
    moving::site::{Layout, Quorum, Side, Site},
    schemas::PYTHON,
    testbed::nodes::until_within,
    zookeeper::setup::require,
};

const LAYOUT: Layout = Layout {
    release: Release::V4_4_0,
    quorum: Quorum::Fixed,
    roles: &["broker,controller"; 3],
    settings: "allow.everyone.if.no.acl.found=false\n\
        sasl.enabled.mechanisms=OAUTHBEARER\n\
        sasl.oauthbearer.groups.claim.name=groups\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,KAFKA:SASL_PLAINTEXT,STRIMZI:SASL_PLAINTEXT\n",
};
const ACCOUNTS: [(&str, &[&str]); 2] = [("billing", &["payments"]), ("intern", &["payments", "contractors"])];
const ACLS: [&str; 3] = [
    "--allow-principal Group:payments --producer --consumer --topic orders --group *",
    "--allow-principal Group:payments --operation Create --topic new- --resource-pattern-type prefixed",
    "--deny-principal Group:contractors --topic *",
];

struct Client {
    name: String,
    program: Daemon,
}

impl Client {
    /// All that it tries must have this outcome.
    fn require(&mut self, outcome: &str) -> Outcome {
        let asked = self.program.lines().len();
        self.program.say("try")?;
        let line = self.program.until(&self.name, |program| Ok(program.lines().get(asked).cloned()))?;
        require(line == [outcome; 7].join(" "), &format!("{} is {outcome}, not: {line}", self.name))
    }

    fn until(&mut self, outcome: &str) -> Outcome {
        until_within(Duration::from_mins(2), "a new token", || self.require(outcome))
    }
}

pub(super) fn run(tools: &Tools) -> Outcome {
    let keycloak = Keycloak::start(tools, &ACCOUNTS)?;
    Site::create(tools, LAYOUT)?.attempt("keycloak", |site| {
        let [kafkas, strimzis] = add_listeners(site, &keycloak)?;
        site.start(Side::Milena, &site.all())?;
        topics::create(site, "orders", 3, &[])?;
        (0..3).try_for_each(|partition| topics::append(site, "orders", partition, 1))?;
        ACLS.iter().try_for_each(|acl| tool(site, &format!("acls --add {acl}")).map(drop))?;

        let (classes, jars, url) = (tempfile::tempdir()?, class_path(tools)?, keycloak.endpoint("token"));
        java::compile("OAuthClient", &jars, classes.path())?;
        let start = |account: &str| -> Outcome<Vec<Client>> {
            let in_java = |handler: &str| {
                let mut java = java::beside(&format!("{}:{jars}", classes.path().display()));
                java.args(["-Dlog4j2.level=OFF", &format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}")]);
                java.args(["OAuthClient", handler]);
                java
            };
            let mut python = Command::new(tools.dir.join(PYTHON));
            python.arg(format!("{SOURCES}/compat-tests/python/oauth_client.py")).env("no_proxy", "127.0.0.1");
            let all = [
                ("Java", in_java("kafka"), &kafkas),
                ("Strimzi", in_java("strimzi"), &strimzis),
                ("librdkafka", python, &kafkas),
            ];
            let started = all.into_iter().map(|(library, mut command, servers)| {
                let program = Daemon::start(command.args([servers, &url, account, PASSWORD]))?;
                Ok(Client { name: format!("{account} with {library}"), program })
            });
            started.collect()
        };
        let (mut billing, mut intern) = (start("billing")?, start("intern")?);

        // The first wait is for the ACLs to reach all nodes.
        billing.iter_mut().try_for_each(|client| client.until("allowed"))?;
        intern.iter_mut().try_for_each(|client| client.require("denied"))?;

        keycloak.remove("intern", "contractors")?;
        intern.iter_mut().try_for_each(|client| client.until("allowed"))?;
        billing.iter_mut().try_for_each(|client| client.require("allowed"))?;

        keycloak.remove("billing", "payments")?;
        billing.iter_mut().try_for_each(|client| client.until("denied"))?;
        intern.iter_mut().try_for_each(|client| client.require("allowed"))?;

        let is_named =
            |line: &str| line.contains("User:service-account-intern is Denied") && line.contains("Group:contractors");
        let logs: String = site.all().into_iter().map(|id| site.node(id).log()).collect();
        require(logs.lines().any(is_named), "the authorizer's log names the group that has denied a request")?;
        site.stop(&site.all())
    })
}

/// Gives each node a listener with Kafka's handler and one with Strimzi's. Returns the addresses of each kind.
fn add_listeners(site: &Site, keycloak: &Keycloak) -> Outcome<[String; 2]> {
    let (issuer, keys) = (keycloak.issuer(), keycloak.endpoint("certs"));
    let options = format!(
        "oauth.jwks.endpoint.uri=\"{keys}\" oauth.valid.issuer.uri=\"{issuer}\" oauth.check.audience=\"true\" \
         oauth.client.id=\"kafka\" oauth.username.claim=\"preferred_username\" oauth.groups.claim=\"$.groups\""
    );
    let mut settings = strimzis_listener("STRIMZI", &options) + STRIMZIS_PRINCIPALS;
    writeln!(
        settings,
        "listener.name.kafka.oauthbearer.sasl.jaas.config={MODULE};\n\
         sasl.oauthbearer.jwks.endpoint.url={keys}\nsasl.oauthbearer.expected.issuer={issuer}\n\
         sasl.oauthbearer.expected.audience=kafka\nsasl.oauthbearer.sub.claim.name=preferred_username"
    )?;

    let mut all = [Vec::new(), Vec::new()];
    for id in site.all() {
        let (node, kafka, strimzi) = (site.node(id), free_port()?, free_port()?);
        node.add_settings(&format!(
            "listeners=PLAINTEXT://{},CONTROLLER://{},KAFKA://127.0.0.1:{kafka},STRIMZI://127.0.0.1:{strimzi}\n{settings}",
            node.bootstrap(),
            node.controller()
        ))?;
        all[0].push(format!("127.0.0.1:{kafka}"));
        all[1].push(format!("127.0.0.1:{strimzi}"));
    }
    Ok(all.map(|addresses| addresses.join(",")))
}
