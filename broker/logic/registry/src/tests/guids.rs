//! A GUID names one schema.

use super::{Registry, avro, body, field, reference};

fn order() -> String {
    body(&avro("Order", "to", "Address"), &reference("Address", "address", 1))
}

/// Registers an address with this field, and an order that refers to it. Returns the order's GUID.
fn order_to(registry: &mut Registry, context: &str, field_name: &str) -> String {
    registry
        .call(&format!("POST /subjects/{context}address/versions"), &body(&avro("Address", field_name, "string"), ""));
    field(&registry.call(&format!("POST /subjects/{context}order/versions"), &order()), "guid")
}

#[test]
fn equal_texts_share_a_guid_only_if_they_are_one_schema() {
    let mut registry = Registry::default();
    let guids = [(":.dev:", "street"), (":.prod:", "city"), (":.test:", "street"), (":.next:", "city")];
    let [dev, prod, test, next] = guids.map(|(context, name)| order_to(&mut registry, context, name));
    assert!(dev != prod && dev == test && prod == next);
    registry.compact(|| true);
    assert!(registry.call(&format!("GET /schemas/guids/{dev}"), "").body.contains(":.dev:address"));
    assert!(registry.call(&format!("GET /schemas/guids/{prod}"), "").body.contains(":.next:address"));

    let text = r#"{"type":"string","title":"t"}"#;
    for (subject, schema_type) in [("a", "AVRO"), ("j", "JSON")] {
        let submitted = body(text, &format!(r#","schemaType":"{schema_type}""#));
        let guid = field(&registry.call(&format!("POST /subjects/{subject}/versions"), &submitted), "guid");
        registry.check_field(&format!("GET /schemas/guids/{guid}"), "", "schemaType", schema_type);
    }
    assert_eq!(registry.notes().shared_guids, [""; 0]);
}

#[test]
fn the_guid_of_a_deleted_schema_is_not_given_to_another() {
    for is_reserved_without_guid in [false, true] {
        let mut registry = Registry::default();
        let text = r#"{"type":"string","title":"t"}"#;
        let first = [
            order_to(&mut registry, "", "street"),
            field(&registry.call("POST /subjects/a/versions", &body(text, "")), "guid"),
        ];
        for subject in ["order", "address", "a"] {
            registry.erase(subject);
        }
        for (_, value) in registry.log.iter_mut().filter(|_| is_reserved_without_guid) {
            *value = value
                .take()
                .map(|value| String::from_utf8(value).unwrap().replace("\"meaning\"", "\"x\"").into_bytes());
        }
        registry.compact(|| true);

        assert_ne!(order_to(&mut registry, "", "city"), first[0]);
        assert_ne!(
            field(&registry.call("POST /subjects/a/versions", &body(text, r#","schemaType":"JSON""#)), "guid"),
            first[1]
        );
    }
}

#[test]
fn an_old_guid_of_two_schemas_is_refused_and_listed() {
    let mut registry = Registry::default();
    for (context, address) in
        [(":.dev:", avro("Address", "street", "string")), (":.same:", avro("Address", "street", "string") + " ")]
    {
        registry.adopt(&format!("{context}address"), 1, 1, &address, "");
        registry.adopt(
            &format!("{context}order"),
            1,
            2,
            &avro("Order", "to", "Address"),
            &reference("Address", "address", 1),
        );
    }
    let guid = field(&registry.call("GET /subjects/:.dev:order/versions/1", ""), "guid");
    registry.check_field(&format!("GET /schemas/guids/{guid}"), "", "guid", &guid);

    registry.call("PUT /mode/:.prod:", r#"{"mode":"IMPORT"}"#);
    registry.register(":.prod:address", &body(&avro("Address", "city", "string"), r#","id":1"#), 1);
    let imported = order().replacen('{', &format!(r#"{{"id":2,"guid":"{guid}","#), 1);
    registry.check_field("POST /subjects/:.prod:order/versions", &imported, "guid", &guid);
    registry.call("DELETE /mode/:.prod:", "");
    registry.check(&format!("GET /schemas/guids/{guid}"), "", "40901");
    let line = format!(
        "{guid} is the GUID of both version 1 of :.dev:order with the id 2 and version 1 of :.prod:order with the id 2"
    );
    assert_eq!(registry.notes().shared_guids, [line]);

    // The doctor's cure.
    for (context, name) in [(":.dev:", "street"), (":.same:", "street"), (":.prod:", "city")] {
        assert_eq!(order_to(&mut registry, context, name), guid);
        registry.call(&format!("DELETE /subjects/{context}order"), "");
        let new = order_to(&mut registry, context, name);
        registry.check_field(&format!("GET /schemas/guids/{new}"), "", "guid", &new);
    }
    assert_eq!(registry.notes().shared_guids, [""; 0]);
    registry.check(&format!("GET /schemas/guids/{guid}"), "", "40901");
}
