//! Registers and deletes schemas in a node's own registry.

use std::collections::BTreeMap;

use milena_console::{Cluster, Schemas, start};
use milena_sasl::JvmOptions;
use milena_test_nodes::{free_port, until};

use super::{
    browser::Browser,
    clicks::{act, begin, finish, log_in},
    http::Http,
    setup::{PASSWORD, Secured, keys},
};

/// Returns an Avro record with a field `id` and these further fields.
fn order(more: &str) -> String {
    format!(r#"{{"type":"record","name":"Order","fields":[{{"name":"id","type":"long"}}{more}]}}"#)
}

#[test]
#[ignore = "needs chromium"]
fn the_verdict_comes_before_the_click() {
    let (port, registry) = (free_port(), free_port());
    let listeners =
        format!("console.listener=http://127.0.0.1:{port}\nschema.registry.listener=http://127.0.0.1:{registry}");
    let secured = Secured::start_with(1, &listeners);
    let browser = &mut Browser::start(secured.nodes.dir());
    log_in(browser, &format!("http://127.0.0.1:{port}/subjects"));

    act(browser, "Register schema", &[("subject", "size"), ("schema", r#"{"type":"fixed","name":"Size","size":2}"#)]);
    browser.follow("a.above", "Schemas");
    begin(browser, "Register schema", &[("subject", "orders-value"), ("schema", "{")]);
    browser.wait_for_text("dialog .notice.bad", "");
    browser.fill("dialog [name=references]", "Size size 1");
    browser.fill("dialog [name=schema]", &order(r#",{"name":"size","type":"Size"}"#));
    browser.wait_for_text("dialog .notice.good", "Compatible");
    finish(browser);
    browser.look("subject");

    // The form begins with the newest version.
    begin(browser, "New version", &[]);
    browser.wait_for_text("dialog textarea", "Size size 1");
    browser.fill("dialog [name=schema]", &order(r#",{"name":"note","type":"string"}"#));
    browser.wait_for_text("dialog .notice.bad", "note");
    browser.look("register-schema");
    browser.fill("dialog [name=schema]", &order(r#",{"name":"note","type":"string","default":""}"#));
    browser.wait_for_text("dialog .notice.good", "Compatible");
    finish(browser);
    browser.wait_for_text(".figure", "Versions2");

    begin(browser, "Delete", &[("version", "2"), ("confirm", "orders-value")]);
    browser.look("delete-schema");
    finish(browser);
    browser.wait_for_text(".figure", "Versions1");
    act(browser, "Delete", &[("confirm", "orders-value")]);
    browser.wait("document.querySelector('tbody').textContent == 'size'");
    assert_eq!(browser.complaints, Vec::<serde_json::Value>::new());
}

#[test]
fn a_login_for_all_users_gives_nobody_more_rights() {
    let registry = free_port();
    let secured = Secured::start_with(1, &format!("schema.registry.listener=http://127.0.0.1:{registry}"));
    let console_with = |allows: &str| {
        let (url, login) = (format!("http://127.0.0.1:{registry}"), format!("admin:{PASSWORD}"));
        let properties = [
            ("schema.registry.url", &*url),
            ("basic.auth.user.info", &login),
            ("schema.registry.allow.changes", allows),
        ];
        let properties = BTreeMap::from(properties.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let schemas = Schemas::read(properties, &JvmOptions::default()).unwrap();
        start(&keys(), None, Cluster { schemas, ..secured.cluster() }).unwrap()
    };
    let (closed, open) = (console_with(""), console_with("true"));
    let user = |console, name| Http::to(console).after(&Http::to(console).log_in(name, PASSWORD));
    let (admin, nobody) = (user(&open, "admin"), user(&open, "nobody"));
    let register =
        |http: &Http, subject, schema| http.act("register-schema", &[("subject", subject), ("schema", schema)]);

    register(&user(&closed, "admin"), "a-value", "\"int\"").expect(403, "allow.changes");
    until("the registry serves", || (register(&admin, "a-value", "\"int\"").status == 303).then_some(()));
    register(&admin, "a-value", "\"string\"").expect(422, "Not compatible");
    register(&nobody, "b-value", "\"int\"").expect(403, "Write on the topic b");

    secured.nodes.run("acls --add --allow-principal User:nobody --operation Write --topic b");
    until("the ACL applies", || (register(&nobody, "b-value", "\"int\"").status == 303).then_some(()));
    let referring = [("subject", "b-key"), ("schema", "\"int\""), ("references", "A a-value 1")];
    nobody.act("register-schema", &referring).expect(403, "Describe on the topic");
    nobody.get("register-schema?name=a-value").expect(403, "Describe on the topic");
    nobody.act("delete-schema?name=b-value", &[("confirm", "b-value")]).expect(403, "AlterConfigs on the topic b");
    admin.act("delete-schema?name=b-value", &[("confirm", "b")]).expect(422, "The name does not match");
    admin.get("subjects").expect(200, "b-value");
}
