//! Routes, error codes and settings.

use super::{Registry, avro, body, field, order, reference};

#[test]
fn a_schema_has_one_id_in_all_subjects_and_spellings() {
    let mut registry = Registry::default();
    registry.register("a%2Fb", &body(r#"{ "type": "string" }"#, ""), 1);
    registry.register("a%2Fb", &body(r#""string""#, r#","schemaType":"AVRO","references":null,"id":0"#), 1);
    registry.register("c", &body(r#"{"type":"string"}"#, r#","metadata":{},"ruleSet":{"domainRules":[]}"#), 1);
    registry.register("d", &body(r#"{"type":"string"}"#, r#","schemaType":"JSON""#), 2);
    assert_eq!(registry.log.len(), 3);

    // The GUID is the output of md5sum for the text.
    let guid = "095d71cf-1255-6b9d-5e33-0ad575b3df5d";
    let schema = format!(r#""guid":"{guid}","schemaType":"AVRO","schema":"\"string\"""#);
    registry.check("GET /schemas/ids/1", "", &format!("{{{schema}}}"));
    registry.check(&format!("GET /schemas/guids/{guid}"), "", &format!("{{{schema}}}"));
    registry.check(&format!("GET /schemas/guids/{guid}/ids"), "", r#"[{"context":".","id":1}]"#);
    registry.check("GET /subjects/c/versions/-1", "", &format!(r#"{{"subject":"c","version":1,"id":1,{schema}}}"#));
    registry.check("GET /subjects/c/versions/latest/schema", "", r#""string""#);
    registry.check("GET /schemas/ids/1/subjects", "", r#"["a/b","c"]"#);
    registry.check("GET /schemas/ids/1/versions?offset=1&limit=-1", "", r#"[{"subject":"c","version":1}]"#);
    registry.check("GET /subjects/?limit=2", "", r#"["a/b","c"]"#);
    registry.check("GET /subjects?subjectPrefix=a%2F", "", r#"["a/b"]"#);
    registry.check_field("GET /schemas/ids/1?fetchMaxId=True", "", "maxId", "2");
}

#[test]
fn the_order_of_keys_counts_unless_the_schema_is_normalized() {
    let mut registry = Registry::default();
    let json = |keys: [&str; 3]| body(&format!(r#"{{"{}":1}}"#, keys.join(r#"":1,""#)), r#","schemaType":"JSON""#);
    registry.register("s", &json(["b", "a", "c"]), 1);
    registry.check_field("POST /subjects/s/versions?normalize=true", &json(["c", "b", "a"]), "id", "1");
    registry.check_field("POST /subjects/s", &json(["c", "b", "a"]), "id", "1");
    registry.register("s", &json(["c", "b", "a"]), 2);
    registry.check("PUT /config", r#"{"normalize":true}"#, r#"{"normalize":true}"#);
    registry.register("t", &json(["c", "a", "b"]), 1);
}

#[test]
fn protobuf_as_text_and_as_a_descriptor_is_one_schema() {
    let mut registry = Registry::default();
    let protobuf = |text: &str| body(text, r#","schemaType":"PROTOBUF""#);
    let text = "syntax = 'proto3'; /* printed elsewhere */ message Order { map<string, int32> items = 1; }";
    registry.adopt("s", 1, 9, text, r#","schemaType":"PROTOBUF""#);
    let serialized = field(&registry.call("GET /schemas/ids/9?format=serialized", ""), "schema");
    assert!(!serialized.contains(' '), "{serialized}");
    registry.check_field("POST /subjects/s", &protobuf(text), "schema", text);
    registry.check_field("POST /subjects/s", &protobuf(&serialized), "schema", &serialized);
    registry.register("t", &protobuf(&serialized), 9);
    registry.check("POST /subjects/u/versions", &body(text, ""), "42201");
}

#[test]
fn a_registration_that_is_not_stored_leaves_no_trace() {
    let mut registry = Registry { read_only: Some("mirrored".to_owned()), ..Registry::default() };
    let protobuf = |name: &str| body(&format!("syntax = 'proto3'; message {name} {{}}"), r#","schemaType":"PROTOBUF""#);
    registry.check("POST /subjects/s/versions?format=serialized", &protobuf("Refused"), "42205");

    registry.read_only = None;
    registry.register("s", &protobuf("Stored"), 1);
    let serialized = field(&registry.call("GET /schemas/ids/1?format=serialized", ""), "schema");
    registry.check_field("POST /subjects/s?format=text", &body(&serialized, r#","schemaType":"PROTOBUF""#), "id", "1");
    registry.check("POST /subjects/s", &protobuf("Refused"), "40403");
}

#[test]
fn bad_requests_have_the_codes_that_clients_know() {
    let mut registry = Registry::default();
    registry.register("s", &order("int", ""), 1);
    for (line, body, code) in [
        ("GET /subjects/t/versions", "", "40401"),
        ("POST /subjects/t", "{}", "40401"),
        ("GET /subjects/s/versions/2", "", "40402"),
        ("POST /compatibility/subjects/t/versions/1", &order("int", ""), "40402"),
        ("POST /subjects/s", &order("long", ""), "40403"),
        ("GET /schemas/ids/2", "", "40403"),
        ("GET /config/s", "", "40408"),
        ("GET /mode/s", "", "40409"),
        ("POST /subjects/s", &order("unknown", ""), "42201"),
        ("POST /subjects/s/versions", r#"{"schema":""}"#, "42201"),
        ("POST /subjects/s/versions", &order("int", r#","schemaType":"XML""#), "42201"),
        ("POST /subjects/s/versions", &order("long", r#","version":5"#), "42201"),
        ("GET /subjects/s/versions/0", "", "42202"),
        ("PUT /config", r#"{"compatibility":"some"}"#, "42203"),
        ("PUT /mode", r#"{"mode":"some"}"#, "42204"),
        ("POST /subjects/s/versions", &order("long", r#","id":5"#), "42205"),
        ("POST /subjects/a%0Ab/versions", &order("int", ""), "42208"),
        ("POST /subjects//versions", &order("int", ""), "42208"),
        (
            "POST /subjects/s/versions",
            &order("int", r#","ruleSet":{"domainRules":[{"name":"r","mode":"x"}]}"#),
            "42210",
        ),
        ("POST /subjects/s/versions", &order("int", r#","metadata":{"properties":[]}"#), "422"),
        ("PUT /config", r#"{"validateFields":true}"#, "422"),
        ("POST /subjects/s/versions", "-1", "422"),
        ("POST /subjects/s/versions", "{", "400"),
        ("GET /subjects/%f/versions", "", "400"),
        ("GET /schemas/ids/one", "", "404"),
        ("GET /associations/resources/-/orders", "", "404"),
        ("DELETE /subjects/s/versions/", "", "405"),
    ] {
        registry.check(line, body, code);
    }
    assert_eq!(registry.log.len(), 1);
}

#[test]
fn each_level_checks_its_directions_and_versions() {
    // The subject has "string" and then "long". A "double" reads a "long", and a "long" reads an "int".
    for (level, passing) in [
        ("none", "int double bytes"),
        ("backward", "double"),
        ("forward", "int"),
        ("full", ""),
        ("backward_transitive", ""),
        ("forward_transitive", ""),
        ("full_transitive", ""),
    ] {
        let mut registry = Registry::default();
        registry.adopt("s", 1, 1, &avro("Order", "amount", "string"), "");
        registry.adopt("s", 2, 2, &avro("Order", "amount", "long"), "");
        registry.check_field(
            "PUT /config/s",
            &format!(r#"{{"compatibility":"{level}"}}"#),
            "compatibility",
            &level.to_uppercase(),
        );
        for new in ["int", "double", "bytes"] {
            let expected = format!(r#"{{"is_compatible":{}}}"#, passing.contains(new));
            registry.check("POST /compatibility/subjects/s/versions", &order(new, ""), &expected);
        }
        registry.check("POST /compatibility/subjects/s/versions/1", &order("bytes", ""), r#"{"is_compatible":true}"#);
        registry.check("DELETE /subjects/s/versions/1", "", "1");
        let is_backward = level == "none" || level.starts_with("backward");
        assert_eq!(
            registry.call("POST /subjects/s/versions", &order("double", "")).status == 200,
            is_backward,
            "{level}"
        );
    }
}

#[test]
fn a_refusal_names_the_version_the_field_and_the_rule() {
    let mut registry = Registry::default();
    registry.register("s", &order("int", ""), 1);
    registry.call("PUT /config", r#"{"compatibility":"FULL"}"#);
    let response = registry.call("POST /subjects/s/versions", &body(&avro("Order", "price", "int"), ""));
    assert_eq!(response.status, 409);
    let message = field(&response, "message");
    for words in [
        "Schema being registered is incompatible with an earlier schema for subject \"s\"",
        "The new schema cannot read data of the old schema (version 1) at Order.price: the new schema's field price",
        "cannot be read with the old schema (version 1) at Order.amount: the old schema's field amount",
        "(rule READER_FIELD_MISSING_DEFAULT_VALUE, level FULL)",
    ] {
        assert!(message.contains(words), "{message}");
    }
    assert!(!message.contains("reader") && !message.contains("writer"), "{message}");
}

#[test]
fn a_deletion_is_soft_before_it_is_permanent() {
    let mut registry = Registry::default();
    registry.register("s", &order("int", ""), 1);
    registry.register("s", &order("long", ""), 2);
    registry.call("PUT /config/s", r#"{"compatibility":"NONE"}"#);
    for (line, expected) in [
        ("DELETE /subjects/s/versions/2?permanent=true", "40407"),
        ("DELETE /subjects/s?permanent=true", "40405"),
        ("DELETE /subjects/s/versions/latest", "2"),
        ("DELETE /subjects/s/versions/2", "40406"),
        ("GET /subjects/s/versions/2", "40402"),
        ("GET /subjects/s/versions?deletedOnly=true", "[2]"),
        ("DELETE /subjects/s", "[1]"),
        ("DELETE /subjects/s", "40404"),
        ("GET /subjects", "[]"),
        ("GET /subjects?deleted=true", r#"["s"]"#),
        ("GET /schemas/ids/2/schema", &avro("Order", "amount", "long")),
        ("DELETE /subjects/s?permanent=true", "[1,2]"),
        ("GET /schemas/ids/2", "40403"),
        ("GET /config/s", "40408"),
        ("DELETE /subjects/s", "40401"),
    ] {
        registry.check(line, "", expected);
    }
    registry.compact(|| true);
    registry.register("s", &order("double", ""), 3);
    registry.check("DELETE /subjects/s", "", "[1]");
    registry.register("s", &order("double", ""), 3);
    registry.check("GET /subjects/s/versions", "", "[2]");
}

#[test]
fn a_version_stays_while_a_schema_refers_to_it() {
    let mut registry = Registry::default();
    let invoice = |version| body(&avro("Invoice", "order", "Order"), &reference("Order", "order", version));
    registry.check("POST /subjects/invoice/versions", &invoice(1), "42201");
    registry.register("order", &order("int", ""), 1);
    registry.register("invoice", &invoice(-1), 2);
    registry.register("invoice", &invoice(1), 2);
    for (line, expected) in [
        ("GET /subjects/order/versions/1/referencedby", "[2]"),
        ("DELETE /subjects/order", "42206"),
        ("DELETE /subjects/invoice", "[1]"),
        ("DELETE /subjects/order/versions/1", "1"),
        ("DELETE /subjects/order?permanent=true", "42206"),
        ("DELETE /subjects/invoice?permanent=true", "[1]"),
        ("DELETE /subjects/order?permanent=true", "[1]"),
    ] {
        registry.check(line, "", expected);
    }
}

#[test]
fn modes_allow_their_own_writes_and_known_schemas() {
    let mut registry = Registry::default();
    registry.register("s", &order("int", ""), 1);
    registry.check("PUT /mode", r#"{"mode":"readonly"}"#, r#"{"mode":"READONLY"}"#);
    registry.register("s", &order("int", ""), 1);
    registry.check("POST /subjects/s/versions", &order("long", ""), "42205");
    registry.check("DELETE /subjects/s", "", "42205");
    registry.check("PUT /config/s", r#"{"compatibility":"NONE"}"#, "42205");

    let import = r#"{"mode":"IMPORT"}"#;
    registry.check("PUT /mode/s", import, "42205");
    registry.check("PUT /mode/s?force=true", import, import);
    registry.check("POST /subjects/s/versions", &order("long", ""), "42205");
    registry.check("POST /subjects/s/versions", &order("long", r#","id":1"#), "42205");
    registry.check("POST /subjects/s/versions", &order("long", r#","id":2,"version":1"#), "42205");
    let text = r#"{ "type": "boolean" }"#;
    registry.check_field("POST /subjects/s/versions", &body(text, r#","id":2147483647,"version":9"#), "schema", text);
    registry.check("GET /subjects/s/versions", "", "[1,9]");
    registry.check("DELETE /mode/s", "", import);
    registry.check("GET /mode/s?defaultToGlobal=true", "", r#"{"mode":"READONLY"}"#);
    registry.call("DELETE /mode", "");
    registry.register("t", &order("long", ""), i32::MAX - 1);

    registry.read_only = Some("its topic is mirrored".to_owned());
    registry.register("t", &order("long", ""), i32::MAX - 1);
    registry.check_field("PUT /mode/u", import, "message", "The registry is in read-only mode: its topic is mirrored");
}

#[test]
fn a_context_has_its_own_ids_references_and_settings() {
    let mut registry = Registry::default();
    registry.register(":.:plain", &body(r#""int""#, ""), 1);
    registry.register(":.eu:order", &order("int", ""), 1);
    let invoice = body(&avro("Invoice", "order", "Order"), &reference("Order", "order", 1));
    registry.check_field("POST /contexts/eu/subjects/invoice/versions", &invoice, "id", "2");
    registry.call("PUT /contexts/.eu/config", r#"{"compatibility":"FULL"}"#);
    for (line, expected) in [
        ("GET /contexts", r#"[".",".eu"]"#),
        ("GET /subjects", r#"[":.eu:invoice",":.eu:order","plain"]"#),
        ("GET /subjects?subjectPrefix=:.:", r#"["plain"]"#),
        ("GET /contexts/.eu/subjects?subjectPrefix=o", r#"[":.eu:order"]"#),
        ("GET /schemas/ids/1/subjects", r#"["plain"]"#),
        ("GET /schemas/ids/1/subjects?subject=order", r#"[":.eu:order"]"#),
        ("GET /schemas/ids/1/subjects?subject=:.eu:", r#"[":.eu:order"]"#),
        ("GET /schemas/ids/2", "40403"),
        ("GET /config/:.eu:order?defaultToGlobal=true", r#"{"compatibilityLevel":"FULL"}"#),
        ("GET /config", r#"{"compatibilityLevel":"BACKWARD"}"#),
        ("DELETE /contexts/.eu", "42211"),
    ] {
        registry.check(line, "", expected);
    }
}

#[test]
fn metadata_and_rules_are_kept_inherited_and_merged() {
    let mut registry = Registry::default();
    let rules = r#"{"domainRules":[{"name":"hide","type":"ENCRYPT","tags":["b","a"],"future":1}]}"#;
    let contract = format!(r#","metadata":{{"properties":{{"major":"1","confluent:version":"0"}}}},"ruleSet":{rules}"#);
    registry.register("s", &order("int", &contract), 1);
    registry.register("s", &order("int", &contract.replace(r#"["b","a"]"#, r#"["a","b"],"disabled":false"#)), 1);
    registry.register("bare", &order("int", ""), 2);
    registry.register("s", &order("long", ""), 3);
    registry.register("s", &order("long", ""), 3);
    registry.check_field("GET /schemas/ids/3", "", "ruleSet", rules);
    registry.check_field(
        "GET /schemas/ids/3",
        "",
        "metadata",
        r#"{"properties":{"major":"1","confluent:version":"2"}}"#,
    );
    registry.check_field("POST /subjects/s", &order("int", ""), "id", "1");

    let config = r#"{"compatibilityGroup":"major","overrideMetadata":{"properties":{"owner":"shop"}}}"#;
    registry.check("PUT /config/s", config, config);
    registry.check("POST /subjects/s/versions", &order("string", ""), "409");
    registry.register("s", &order("string", r#","metadata":{"properties":{"major":"2","owner":"me"}}"#), 4);
    registry.check_field("GET /schemas/ids/4", "", "metadata", r#"{"properties":{"major":"2","owner":"shop"}}"#);
    registry.check_field("GET /subjects/s/metadata?key=major&value=1", "", "id", "3");
    registry.check_field(
        "POST /subjects/s/versions",
        r#"{"ruleSet":{}}"#,
        "schema",
        &avro("Order", "amount", "string"),
    );
    registry.check_field("GET /schemas/ids/5", "", "ruleSet", "null");
}

#[test]
fn lists_and_aliases_show_nothing_of_a_closed_topic() {
    let mut registry = Registry::default();
    registry.register("secret-value", &order("int", ""), 1);
    registry.call("PUT /config/other", r#"{"alias":"secret-value"}"#);
    registry.check("GET /subjects/other/versions", "", "[1]");
    registry.check("POST /subjects/other/versions", &order("long", ""), "42205");
    registry.check("DELETE /subjects/other", "", "40401");

    registry.own_topic = Some("other");
    registry.check("GET /subjects/other/versions", "", "40301");
    for path in ["subjects", "schemas", "schemas/ids/1/subjects", "schemas/ids/1/versions"] {
        registry.check(&format!("GET /{path}"), "", "[]");
    }
    registry.check_field("GET /schemas/ids/1?subject=secret-value", "", "version", "null");
}

#[test]
fn a_wrong_avro_default_is_refused_only_with_normalisation() {
    let mut registry = Registry::default();
    let wrong = body(r#"{"type":"record","name":"R","fields":[{"name":"n","type":"long","default":"0"}]}"#, "");
    registry.check("POST /subjects/s/versions?normalize=true", &wrong, "42201");
    registry.check("POST /compatibility/subjects/s/versions?normalize=true", &wrong, "42201");
    registry.check("POST /compatibility/subjects/s/versions", &wrong, r#"{"is_compatible":true}"#);
    registry.register("s", &wrong, 1);
}

#[test]
fn a_subject_keeps_its_invalid_avro_names_and_a_setting_allows_more() {
    let mut registry = Registry::default();
    let dashed = |field_type| avro("my-shop.Order", "unit-price", field_type);
    registry.adopt("s", 1, 1, &dashed("int"), "");
    registry.register("s", &body(&dashed("long"), ""), 2);
    let further = body(&avro("my-shop.Order", "unit-cost", "long"), "");
    for (subject, schema) in [("s", &further), ("t", &body(&dashed("long"), ""))] {
        let refusal = field(&registry.call(&format!("POST /subjects/{subject}/versions"), schema), "message");
        assert!(refusal.contains("is invalid") && refusal.contains("validateNewSchemas"), "{refusal}");
    }
    registry.check_field("PUT /config/s", r#"{"validateNewSchemas":false}"#, "validateNewSchemas", "false");
    registry.check("POST /subjects/s/versions", &further, "409");
    let protobuf = body("syntax = 'proto3'; enum E { X = 1; }", r#","schemaType":"PROTOBUF""#);
    registry.check("POST /subjects/s/versions", &protobuf, "42201");
}
