//! The memory budget.

use super::{MEMORY_BYTES, Registry, body, field};

const JSON: &str = r#","schemaType":"JSON""#;

fn described(number: usize, bytes: usize) -> String {
    body(&format!(r#"{{"title":"t{number}","description":"{}"}}"#, "x".repeat(bytes)), JSON)
}

#[test]
fn a_schema_is_refused_before_its_references_exceed_the_budget() {
    let mut registry = Registry::default();
    let mut links = Vec::new();
    for number in 1..=8 {
        let text = format!(r#"{{"title":"t{number}","examples":[{}[0]]}}"#, "[0],".repeat(60_000));
        registry.adopt("large", number, number, &text, JSON);
        links.push(format!(r#"{{"name":"r{number}","subject":"large","version":{number}}}"#));
    }
    let referring = |links: &[String]| body("{}", &format!(r#"{JSON},"references":[{}]"#, links.join(",")));
    let refusal = field(&registry.call("POST /subjects/s/versions", &referring(&links)), "message");
    assert!(refusal.contains("more memory than the registry has"), "{refusal}");
    registry.register("s", &referring(&links[..2]), 9);
    registry.register("t", &referring(&links[6..]), 10);
}

#[test]
fn equal_texts_count_once_and_a_full_registry_refuses_until_something_is_deleted() {
    let mut registry = Registry::default();
    for number in 0..100 {
        registry.register(&format!("same{number}"), &described(0, 20_000), 1);
    }
    assert!(registry.image.notes().stored_bytes < 300_000);
    registry.check("GET /schemas", "", "422");
    assert_eq!(registry.call("GET /schemas?offset=50&limit=10", "").status, 200);

    for number in 1..=MEMORY_BYTES / 2 / 1_000_000 {
        registry.adopt(
            &format!("large{number}"),
            1,
            1 + number as i32,
            &format!("{number}{}", " ".repeat(1_000_000)),
            "",
        );
    }
    let large = described(1, 400_000);
    assert!(field(&registry.call("POST /subjects/s/versions", &large), "message").contains("The registry is full"));
    let setting = format!(r#"{{"compatibilityGroup":"{}"}}"#, "x".repeat(400_000));
    registry.check("PUT /config/s", &setting, "42205");
    registry.register("same0", &described(0, 20_000), 1);

    registry.erase("large1");
    assert_eq!(registry.call("POST /subjects/s/versions", &large).status, 200);
    let stored = registry.image.notes().stored_bytes;
    registry.compact(|| true);
    assert_eq!(registry.image.notes().stored_bytes, stored);
}

#[test]
fn a_body_is_refused_by_the_memory_of_its_parsed_form() {
    let metadata = format!(r#","metadata":{{"other":[{}0]}}"#, "[0],".repeat(100_000));
    Registry::default().check("POST /subjects/s/versions", &body("\"int\"", &metadata), "413");
}
