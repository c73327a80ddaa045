//! A real Keycloak with its database in memory, and one realm whose clients are members of groups.

use std::{process::Command, time::Duration};

use milena_test_nodes::tied_command;
use serde_json::{Value, json};

use crate::{
    Outcome,
    cluster::{Tools, free_port},
    daemon::Daemon,
    mirroring::program::{PASSWORD, Running},
    testbed::nodes::until_within,
};

/// A removal from a group takes effect within this time.
const TOKEN_SECONDS: u32 = 15;

pub(super) struct Keycloak {
    url: String,
    _process: Daemon,
}

impl Keycloak {
    /// Each account is a client with these groups. Its secret is [`PASSWORD`].
    pub(super) fn start(tools: &Tools, accounts: &[(&str, &[&str])]) -> Outcome<Self> {
        let port = free_port()?;
        let mut command = tied_command([tools.dir.join("keycloak/bin/kc.sh")]);
        command.args(["start", "--optimized", "--cache=local", "--http-enabled=true", "--hostname-strict=false"]);
        command.args(["--http-host=127.0.0.1", &format!("--http-port={port}"), "--bootstrap-admin-client-id=admin"]);
        command
            .env("KC_BOOTSTRAP_ADMIN_CLIENT_SECRET", PASSWORD)
            .env("JAVA_OPTS_APPEND", "-Xmx1g -XX:TieredStopAtLevel=1");
        let mut process = Daemon::start(&mut command)?;
        process
            .until("Keycloak listens", |it| Ok(it.lines().into_iter().find(|line| line.contains("Listening on"))))?;

        let keycloak = Self { url: format!("http://127.0.0.1:{port}"), _process: process };
        until_within(Duration::from_mins(5), "Keycloak's administrator logs in", || keycloak.admin_token())?;
        keycloak.admin("POST", "", &realm(accounts))?;
        Ok(keycloak)
    }

    pub(super) fn issuer(&self) -> String {
        format!("{}/realms/shop", self.url)
    }

    /// The URL of `token` or `certs`.
    pub(super) fn endpoint(&self, name: &str) -> String {
        format!("{}/protocol/openid-connect/{name}", self.issuer())
    }

    pub(super) fn remove(&self, account: &str, group: &str) -> Outcome {
        self.admin("DELETE", &format!("/shop/users/{account}/groups/{group}"), &json!({}))
    }

    fn admin(&self, method: &str, path: &str, body: &Value) -> Outcome {
        let (login, url) = (self.admin_token()?, format!("{}/admin/realms{path}", self.url));
        curl(&["--request", method, "--oauth2-bearer", &login, "--json", &body.to_string(), &url]).map(drop)
    }

    fn admin_token(&self) -> Outcome<String> {
        let url = format!("{}/realms/master/protocol/openid-connect/token", self.url);
        let response =
            curl(&["--user", &format!("admin:{PASSWORD}"), "--data", "grant_type=client_credentials", &url])?;
        Ok(serde_json::from_str::<Value>(&response)?["access_token"].as_str().ok_or("no token")?.to_owned())
    }
}

fn curl(arguments: &[&str]) -> Outcome<String> {
    let options = ["--silent", "--show-error", "--fail-with-body", "--noproxy", "*"];
    Running::start(Command::new("curl").args(options).args(arguments))?.succeeds()
}

/// Users and groups have their names as ids.
fn realm(accounts: &[(&str, &[&str])]) -> Value {
    let mapper = |kind: &str, mut config: Value| {
        config["access.token.claim"] = "true".into();
        json!({"name": kind, "protocol": "openid-connect", "protocolMapper": format!("oidc-{kind}-mapper"), "config": config})
    };
    let mappers = [
        mapper("group-membership", json!({"claim.name": "groups", "full.path": "false"})),
        mapper("audience", json!({"included.custom.audience": "kafka"})),
    ];
    let clients = accounts.iter().map(
        |(name, _)| json!({"clientId": name, "secret": PASSWORD, "serviceAccountsEnabled": true, "protocolMappers": mappers}),
    );
    let users = accounts.iter().map(|(name, groups)| {
        json!({"id": name, "username": format!("service-account-{name}"), "serviceAccountClientId": name, "enabled": true, "groups": groups})
    });
    let mut groups: Vec<_> = accounts.iter().flat_map(|(_, groups)| *groups).collect();
    groups.sort();
    groups.dedup();
    json!({
        "realm": "shop",
        "enabled": true,
        "accessTokenLifespan": TOKEN_SECONDS,
        "groups": groups.iter().map(|name| json!({"id": name, "name": name})).collect::<Vec<_>>(),
        "clients": clients.collect::<Vec<_>>(),
        "users": users.collect::<Vec<_>>(),
    })
}
