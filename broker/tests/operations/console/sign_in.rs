//! Signs in to a node's console in Chromium, at a real OpenID Connect provider.

use std::{
    fs::{self, File},
    os::unix::fs::symlink,
    path::Path,
    process::{Command, Stdio},
};

use milena_test_nodes::{Process, free_port, tools, until};
use serde_json::json;
use tempfile::TempDir;

use super::{
    browser::Browser,
    clicks::act,
    http::{Answer, Http},
    setup::{PASSWORD, Secured},
};

const BUTTON: &str = "Sign in with";

/// A provider, a node that trusts it, and a browser.
struct Company {
    browser: Browser,
    secured: Secured,
    console_port: u16,
    provider_port: u16,
    provider: Option<Process>,
    dir: TempDir,
}

impl Company {
    fn start(token_seconds: u32) -> Self {
        let (dir, provider_port, console_port, registry_port) =
            (TempDir::new().unwrap(), free_port(), free_port(), free_port());
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat-tests/javascript/identity_provider.mjs");
        fs::copy(script, dir.path().join("provider.mjs")).unwrap();
        symlink(tools().join("oidc-provider/node_modules"), dir.path().join("node_modules")).unwrap();
        let mut node = Command::new("node");
        node.arg("provider.mjs").arg(provider_port.to_string()).arg(format!("http://127.0.0.1:{console_port}/"));
        node.arg(token_seconds.to_string()).current_dir(&dir).stdout(File::create(dir.path().join("said")).unwrap());
        let provider = Some(Process::try_spawn_uncaptured("the provider", node.stderr(Stdio::null())).unwrap());
        until("the provider listens", || (said(&dir, "listening") > 0).then_some(()));

        let (issuer, package) =
            (format!("http://127.0.0.1:{provider_port}"), "org.apache.kafka.common.security.oauthbearer");
        let properties = format!(
            "sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
             listener.name.users.oauthbearer.sasl.jaas.config={package}.OAuthBearerLoginModule required;
             sasl.oauthbearer.jwks.endpoint.url={issuer}/jwks
             sasl.oauthbearer.expected.issuer={issuer}
             sasl.oauthbearer.expected.audience=kafka
             sasl.oauthbearer.groups.claim.name=groups
             schema.registry.listener=http://127.0.0.1:{registry_port}
             console.listener=http://127.0.0.1:{console_port}
             console.oidc.issuer={issuer}
             console.oidc.client.id=console
             console.oidc.client.secret=a secret: with +&"
        );
        let secured = Secured::start_with(1, &properties);
        for topic in ["mine", "theirs"] {
            secured.nodes.run(&format!("topics --create --topic {topic}"));
        }
        secured.nodes.run("acls --add --allow-principal User:alice --operation All --topic mine");
        Self { browser: Browser::start(dir.path()), secured, console_port, provider_port, provider, dir }
    }

    fn open(&mut self, page: &str) {
        self.browser.open(&format!("http://127.0.0.1:{}/{page}", self.console_port));
    }

    fn spoil(&self, what: &str) {
        Http::at(self.provider_port).get(&format!("spoil?what={what}")).expect(200, what);
    }

    /// Signs in as a user whom the provider does not know yet.
    fn sign_in(&mut self, user: &str) {
        self.browser.follow("a", BUTTON);
        self.browser.fill("[name=login]", user);
        self.browser.fill("[name=password]", "any");
        self.browser.follow("button", "Sign-in");
        self.browser.follow("button", "Continue");
    }

    /// A client with the browser's session.
    fn session(&mut self) -> Http {
        let (cookies, name) =
            (self.browser.call("Network.getCookies", json!({})), format!("milena-{}", self.console_port));
        let cookie = cookies["cookies"].as_array().unwrap().iter().find(|cookie| cookie["name"] == name).unwrap();
        Http::at(self.console_port).with("cookie", &format!("{name}={}", cookie["value"].as_str().unwrap()))
    }

    fn has_no_session(&mut self) {
        self.open("topics");
        self.browser.wait_for_text("a", BUTTON);
    }
}

/// Counts a line in the output of the provider.
fn said(dir: &TempDir, line: &str) -> usize {
    fs::read_to_string(dir.path().join("said")).unwrap().lines().filter(|it| *it == line).count()
}

#[test]
#[ignore = "needs chromium and oidc"]
fn the_groups_in_the_token_decide_and_are_shown() {
    let company = &mut Company::start(600);
    for acl in [
        "--allow-principal Group:team-alice --operation Describe --topic theirs",
        "--allow-principal Group:team-alice --operation Describe --cluster",
        "--deny-principal Group:team-alice --operation Delete --topic mine",
    ] {
        company.secured.nodes.run(&format!("acls --add {acl}"));
    }
    company.open("topics");
    company.sign_in("alice");
    company.browser.wait_for_text("main", "theirs");
    let session = company.session();
    session.act("delete-topic?name=mine", &[("confirm", "mine")]).expect(403, "");
    until("the page names the group", || {
        session.get("clients").body.contains("allowed as Group:team-alice").then_some(())
    });
    session.get("clients?tab=refusals").expect(200, "which is denied to Group:team-alice");

    company.secured.nodes.run("acls --add --deny-principal Group:team-alice --deny-host 192.0.2.1 --topic mine");
    session.get("topics").expect(403, "An ACL for a specific host");
}

#[test]
#[ignore = "needs chromium and oidc"]
fn a_user_signs_in_with_the_rights_of_the_token_and_signs_out() {
    let company = &mut Company::start(600);
    company.open("topics?q=i");
    company.browser.look("sign-in");
    company.sign_in("alice");
    company.browser.wait_for_text("main", "mine");
    company
        .browser
        .wait("location.search == '?q=i' && !document.body.textContent.includes('theirs') && !document.cookie");
    company.browser.wait_for_text("footer", "alice");

    // The node's registry gets the token, too.
    company.open("subjects");
    act(&mut company.browser, "Register schema", &[("subject", "mine-value"), ("schema", "\"int\"")]);

    let stolen = company.session();
    stolen.act("delete-topic?name=theirs", &[("confirm", "theirs")]).expect(403, "");
    stolen.get("topics").expect(200, "mine");

    company.browser.click("button", "Log out");
    company.browser.follow("button", "Yes, sign me out");
    company.browser.wait_for_text("a", BUTTON);
    stolen.get("topics").expect(401, BUTTON);
    until("the provider has ended all", || {
        (said(&company.dir, "signed out") == 1 && said(&company.dir, "revoked") > 0).then_some(())
    });

    // The provider asks again who it is. Brokers could not honour an ACL with a host.
    company.secured.nodes.run("acls --add --deny-principal User:bob --deny-host 192.0.2.1 --topic mine");
    company.sign_in("bob");
    company.browser.wait_for_text(".notice", "An ACL for a specific host");

    // Only a logout revokes: Keycloak would also end the user's other sessions.
    assert_eq!(said(&company.dir, "revoked"), 1);

    let password = Http::at(company.console_port);
    password.after(&password.log_in("admin", PASSWORD)).get("topics").expect(200, "theirs");
    let log = company.secured.nodes.log(1);
    assert!(log.contains("User alice signed in") && !log.contains("eyJ") && !log.contains("a secret"), "{log}");
}

#[test]
#[ignore = "needs chromium and oidc"]
fn a_wrong_answer_of_the_provider_begins_no_session() {
    let company = &mut Company::start(600);
    company.open("topics");
    company.spoil("state");
    company.sign_in("alice");
    company.browser.wait_for_text(".notice", "it was not started in this browser");
    company.browser.look("sign-in-failed");

    for (what, reason) in [
        ("nonce", "the nonce of another sign-in"),
        ("iss", "from another issuer"),
        ("aud", "for another audience"),
        ("signature", "no valid signature"),
        ("access-audience", "The brokers reject the token"),
    ] {
        company.has_no_session();
        company.spoil(what);
        company.browser.follow("a", BUTTON);
        company.browser.wait_for_text(".notice", reason);
    }
    company.has_no_session();

    // Another browser lacks the cookie. The link to another site is dropped.
    company.spoil("nothing");
    let stranger = Http::at(company.console_port);
    let begun = stranger.get("sign-in?next=//other.test");
    let state = begun.header("location").split("state=").nth(1).unwrap().split('&').next().unwrap();
    let answer = format!("signed-in?code=wrong&state={state}");
    stranger.get(&answer).expect(401, "it was not started in this browser");
    stranger.after(&begun).get(&answer).expect(401, "a different issuer");
    stranger.after(&begun).get(&format!("{answer}&iss=other")).expect(401, "a different issuer");
    let answer = format!("{answer}&iss=http://127.0.0.1:{}", company.provider_port);
    stranger.after(&begun).get(&answer).expect(401, "invalid_grant");
    stranger.after(&begun).get(&format!("{answer}&error=%3Cb%3E")).expect(401, "returned &lt;b&gt;");

    // A second tab has its own cookie, and the fourth removes that of the first.
    let cookie = |answer: &Answer| answer.header("set-cookie").split(';').next().unwrap().to_owned();
    let cookies = [&begun, &stranger.get("sign-in"), &stranger.get("sign-in")].map(cookie);
    let with_tabs = stranger.with("cookie", &cookies.join("; "));
    with_tabs.get(&answer).expect(401, "invalid_grant");
    let first = cookies[0].split('=').next().unwrap();
    assert!(format!("{:?}", with_tabs.get("sign-in")).contains(&format!("{first}=; ")));

    company.open("sign-in?next=//other.test");
    company.browser.wait(&format!("location.href == 'http://127.0.0.1:{}/'", company.console_port));

    company.provider = None;
    stranger.get("sign-in").expect(502, "no response from");
}

#[test]
#[ignore = "needs chromium and oidc"]
fn a_session_outlasts_its_first_token_until_the_provider_refuses_or_is_gone() {
    let company = &mut Company::start(9);
    company.open("topics");
    company.sign_in("alice");
    until("the first token has expired", || (said(&company.dir, "refreshed") >= 2).then_some(()));
    company.open("topic?name=mine");
    act(&mut company.browser, "Produce", &[("value", "with a new token")]);

    company.spoil("refresh");
    company.open("topics");
    company.browser.wait_for_text("a", BUTTON);
    assert!(
        company
            .secured
            .nodes
            .log(1)
            .contains("Cannot refresh the token of user alice: the provider returned invalid_grant")
    );

    company.spoil("nothing");
    // The end of the session has revoked nothing, so the provider asks for no new consent.
    company.browser.follow("a", BUTTON);
    company.browser.wait_for_text("main", "mine");
    company.provider = None;
    company.browser.wait_for_text("a", BUTTON);
}

/// With 70 groups in the ID token, the header `refresh` was larger than nginx allows.
#[test]
#[ignore = "needs chromium and oidc"]
fn the_address_of_the_sign_out_is_in_the_page_and_in_no_header() {
    let company = &mut Company::start(600);
    company.open("topics");
    company.sign_in("alice");
    company.browser.wait_for_text("main", "mine");

    let answer = company.session().post("logout", &[]);
    answer.expect(200, "id_token_hint");
    assert_eq!(answer.header("refresh"), "");
}
