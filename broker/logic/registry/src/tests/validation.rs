//! Which schemas a record may name.

use milena_schema::wire::SchemaId::{Guid, Id};

use super::Registry;
use crate::Unregistered;

const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[]}"#;

fn reason(verdict: Result<(), Unregistered>) -> String {
    match verdict {
        Ok(()) => String::new(),
        Err(Unregistered::Invalid(reason)) => reason,
        Err(undecided) => panic!("{undecided:?}"),
    }
}

#[test]
fn a_schema_must_be_a_live_version_of_the_subject() {
    let mut registry = Registry::default();
    registry.adopt("orders-value", 1, 7, ORDER, "");
    registry.adopt("old-value", 1, 7, ORDER, r#","deleted":true"#);
    registry.adopt(":.team:orders-value", 1, 8, r#""int""#, "");
    assert_eq!(registry.call("PUT /config/copy-value", r#"{"alias":"orders-value"}"#).status, 200);
    let guid = registry.image.named("", 7).unwrap().guid;

    for (id, subject, expected) in [
        (Id(7), "orders-value", ""),
        (Guid(guid), "orders-value", ""),
        (Id(7), "copy-value", ""),
        (Id(8), ":.team:orders-value", ""),
        (Id(7), "orders-key", "the schema 7 is not registered under the subject orders-key"),
        (Id(7), "old-value", "the schema 7 was deleted from the subject old-value"),
        (Id(8), "orders-value", "the schema registry has no schema 8"),
        (Id(7), ":.team:orders-value", "the schema registry has no schema 7 in the context :.team:"),
    ] {
        assert_eq!(reason(registry.image.check_subject(id, subject)), expected);
    }
    assert!(registry.image.check_subject(Guid(guid), "orders-key").is_err());
}

#[test]
fn each_format_names_its_records() {
    let mut registry = Registry::default();
    let (protobuf, json) = (r#","schemaType":"PROTOBUF""#, r#","schemaType":"JSON""#);
    registry.adopt("shop.Order", 1, 1, ORDER, "");
    registry.adopt("orders-shop.B.C", 1, 2, "package shop; message A {} message B { message C {} }", protobuf);
    registry.adopt("Note", 1, 3, r#"{"title":"Note"}"#, json);
    registry.adopt("orders-value", 1, 4, "{}", json);

    for (id, prefix, expected) in [
        (1, "", ""),
        (2, "orders-", ""),
        (3, "", ""),
        (1, "orders-", "the schema 1 is not registered under the subject orders-shop.Order"),
        (2, "", "the schema 2 is not registered under the subject shop.A"),
        (4, "orders-", "the schema 4 has no name or title, which the subject name strategy needs"),
    ] {
        assert_eq!(reason(registry.image.check_record_subject(Id(id), prefix)), expected);
    }
}
