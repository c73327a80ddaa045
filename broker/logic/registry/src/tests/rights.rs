//! What the owner of one topic may do.

use super::{Registry, avro, body, field, order, protobuf, reference};

const IMPORT: &str = r#"{"mode":"IMPORT"}"#;
const READWRITE: &str = r#"{"mode":"READWRITE"}"#;
const READONLY: &str = r#"{"mode":"READONLY"}"#;

#[test]
fn requests_need_the_rights_of_their_topics() {
    let mut registry = Registry { own_topic: Some("own"), ..Registry::default() };
    registry.check("GET /schemas/ids/1", "", "40403");
    registry.check_field("GET /config", "", "compatibilityLevel", "BACKWARD");
    for (line, body, need) in [
        ("GET /mode/t-key", "", r#"Describe("t")"#),
        ("POST /subjects/shop.Order", "{}", r#"Describe("shop.Order")"#),
        ("POST /subjects/t-value/versions", "{}", r#"Write("t")"#),
        (
            "POST /subjects/own-value/versions",
            &order("int", &reference("R", "common-value", 1)),
            r#"Describe("common")"#,
        ),
        ("DELETE /contexts/eu/subjects/own-value", "", r#"AlterConfigs(":.eu:own")"#),
        ("PUT /config/t%2Dvalue", "{}", r#"AlterConfigs("t")"#),
        ("PUT /config/:.:", "{}", "AlterCluster"),
        ("PUT /mode/:.eu", "{}", "AlterCluster"),
        ("DELETE /contexts/eu", "", "AlterCluster"),
        ("POST /ids/skip", "", "AlterCluster"),
    ] {
        registry.check_field(line, body, "message", need);
    }
}

#[test]
fn the_rights_of_a_topic_suffice_for_registered_imports_and_referenced_versions() {
    let mut registry = Registry::default();
    let money = protobuf("message Money { int32 cents = 1; }", "");
    registry.register("money.proto", &money, 1);
    registry.register("customer", &body(&avro("Customer", "id", "int"), ""), 2);
    registry.register("customer", &body(&avro("Customer", "id", "long"), ""), 3);
    let invoice = |version| body(&avro("Invoice", "to", "Customer"), &reference("Customer", "customer", version));
    registry.register("invoices-value", &invoice(1), 4);

    registry.own_topic = Some("orders");
    registry.register("money.proto", &money, 1);
    registry.check_field("POST /subjects/money.proto", &money, "version", "1");
    registry.check_field("GET /subjects/money.proto/versions/latest", "", "id", "1");
    let order =
        protobuf("import 'money.proto'; message Order { Money sum = 1; }", &reference("money.proto", "money.proto", 1));
    registry.register("orders-value", &order, 5);
    registry.check_field("GET /subjects/customer/versions/1?deleted=true", "", "id", "2");
    registry.register("orders-key", &invoice(1), 4);

    registry.check("POST /subjects/money.proto/versions", &protobuf("message Money {}", ""), "40301");
    registry.check("POST /subjects/customer", &body(&avro("Customer", "id", "long"), ""), "40301");
    for version in [2, -1] {
        registry.check("POST /subjects/orders-key/versions", &invoice(version), "40301");
    }
    for path in
        ["customer/versions/2", "customer/versions/latest", "customer/versions", "customer/versions/1/referencedby"]
    {
        registry.check(&format!("GET /subjects/{path}"), "", "40301");
    }
    registry.check("DELETE /subjects/money.proto", "", "40301");
}

#[test]
fn the_owner_of_a_topic_takes_no_ids_from_others_and_opens_no_closed_registry() {
    let mut registry = Registry { own_topic: Some("orders"), ..Registry::default() };
    registry.check("PUT /mode/orders-key", IMPORT, "40301");
    registry.check("PUT /mode/orders-key", READONLY, READONLY);
    registry.check("PUT /mode/orders-key", READWRITE, READWRITE);
    registry.check("GET /mode/orders-key", "", READWRITE);
    registry.register("orders-key", &order("int", ""), 1);

    for (mode, id, refusal) in
        [(READONLY, "", "42205"), (IMPORT, "", "42205"), (IMPORT, r#","id":2147483647"#, "40301")]
    {
        registry.own_topic = None;
        registry.check("PUT /mode?force=true", mode, mode);
        registry.own_topic = Some("orders");
        registry.check("GET /mode/orders-key", "", mode);
        registry.check("PUT /mode/orders-key", READWRITE, "40301");
        registry.check("POST /subjects/orders-key/versions", &order("long", id), refusal);
    }

    registry.own_topic = None;
    registry.check("PUT /mode/orders-key", READWRITE, READWRITE);
    registry.own_topic = Some("orders");
    assert_eq!(field(&registry.call("POST /subjects/orders-key/versions", &order("long", "")), "id"), "2");
}
