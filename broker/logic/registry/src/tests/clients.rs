//! Clients can load what the registry serves, and find it again by what they print.

use super::{Registry, avro, body, field, protobuf, reference};

#[test]
fn a_map_is_found_in_every_spelling_and_registered_with_its_own_indexes() {
    let messages = "message Paid {} message Refunded {}";
    let entry = "message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
    let explicit = protobuf(&format!("message Event {{ repeated TagsEntry tags = 1; {entry} {messages} }}"), "");
    let shorthand = format!("message Event {{ map<string, string> tags = 1; {messages} }}");
    let map_last = protobuf(&format!("message Event {{ {messages} map<string, string> tags = 1; }}"), "");

    let mut registry = Registry::default();
    registry.register("s", &map_last, 1);
    registry.register("s", &protobuf(&shorthand, ""), 1);
    registry.check_field("POST /subjects/s", &explicit, "id", "1");
    registry.register("s", &explicit, 2);
    assert!(registry.call("GET /schemas/ids/2", "").body.contains("message TagsEntry"));
    registry.check_field("POST /subjects/s", &explicit, "id", "2");
    registry.check_field("POST /subjects/s", &protobuf(&shorthand, ""), "id", "1");

    // An earlier release has stored both spellings like this.
    registry.adopt(":.old:s", 1, 7, &format!("syntax = \"proto3\";\n{shorthand}"), r#","schemaType":"PROTOBUF""#);
    registry.register(":.old:s", &map_last, 8);
    for (submitted, id) in [(explicit, 7), (protobuf(&shorthand, ""), 7), (map_last, 8)] {
        registry.register(":.old:s", &submitted, id);
        registry.check_field("POST /subjects/:.old:s", &submitted, "id", &id.to_string());
    }
}

#[test]
fn a_descriptor_finds_the_text_whose_options_it_lacks() {
    let mut registry = Registry::default();
    registry.register("s", &protobuf("message A { int32 a = 1 [(undeclared) = 1]; }", ""), 1);
    let descriptor = field(&registry.call("GET /schemas/ids/1?format=serialized", ""), "schema");
    registry.check_field("POST /subjects/s", &body(&descriptor, r#","schemaType":"PROTOBUF""#), "id", "1");
    registry.check("POST /subjects/s", &protobuf("message A { int32 a = 1; }", ""), "40403");
}

#[test]
fn a_json_schema_is_found_however_a_client_prints_its_numbers() {
    let mut registry = Registry::default();
    let json = |numbers: &str| body(&format!(r#"{{"enum":[{numbers}]}}"#), r#","schemaType":"JSON""#);
    registry.register("s", &json("1e3, 1.50, 0.10000000000000000001, 9007199254740993"), 1);
    registry.check_field("POST /subjects/s", &json("1000.0, 1.5, 0.1, 9007199254740993"), "id", "1");
    registry.check("POST /subjects/s", &json("1000.0, 1.5, 0.1, 9007199254740992"), "40403");
}

#[test]
fn a_type_of_a_reference_stays_a_name_and_an_old_copy_is_listed() {
    let country = r#"{"type":"enum","name":"Country","symbols":["CH"]}"#;
    let with_copy = |name| avro(name, "country", "?").replace("\"?\"", country);
    let (named, to_address) = (avro("Order", "country", "Country"), reference("Address", "address", 1));
    let mut registry = Registry::default();
    registry.register("address", &body(&with_copy("Address"), ""), 1);
    registry.adopt("old", 1, 2, &with_copy("Order"), &to_address);
    assert_eq!(registry.notes().unloadable, ["version 1 of old with the id 2: it defines the type Country again"]);

    for text in [&named, &with_copy("Order")] {
        registry.register("old", &body(text, &to_address), 2);
        registry.register("new", &body(text, &to_address), 3);
        registry.check_field("POST /subjects/new", &body(text, &to_address), "schema", &named);
    }

    // The doctor's cure.
    registry.call("DELETE /subjects/old", "");
    registry.register("old", &body(&named, &to_address), 3);
    assert_eq!(registry.notes().unloadable, [""; 0]);
}
