//! Messages move between packages, and fields move between oneofs.

use super::{parse, proto3, reference};
use crate::Schema;

/// The rules with their paths.
fn verdict(writer: &Schema, reader: &Schema) -> String {
    let problems = reader.problems_reading(writer, false);
    problems.iter().map(|problem| format!("{} {}", problem.rule, problem.path)).collect::<Vec<_>>().join(", ")
}

const MONEY: &str = "message Money {
    int64 cents = 1; Money change = 2; Unit unit = 3; map<string, Rate> rates = 4; Tax tax = 5;
    message Rate { string source = 1; repeated Money steps = 2; }
} message Tax { fixed32 percent = 1; } enum Unit { EURO = 0; }";

/// An order with these fields, which imports `money`. In the fields, `@` stands for the imported package.
fn order(fields: &str, package: &str, money: &str) -> Schema {
    let (statement, prefix) =
        if package.is_empty() { Default::default() } else { (format!("package {package};"), format!(".{package}")) };
    let fields = fields.replace('@', &prefix);
    let text = format!("syntax = 'proto3'; package shop; import 'money'; message Order {{ {fields} }}");
    parse(&text, &reference("money", proto3(&format!("{statement} {money}")))).unwrap()
}

#[test]
fn an_imported_type_may_move_to_another_package() {
    for fields in [
        "@.Money total = 1;",
        "repeated @.Money.Rate rates = 1;",
        "map<string, @.Money> totals = 1;",
        "oneof price { @.Money total = 1; @.Unit unit = 2; }",
        "message Line { map<int32, @.Unit> units = 1; @.Money price = 2; }",
    ] {
        for (from, to) in [("common.v1", "common.v2"), ("", "common"), ("common", "shop"), ("common", "")] {
            assert_eq!(verdict(&order(fields, from, MONEY), &order(fields, to, MONEY)), "", "{fields} to {to}");
        }
    }

    let local = proto3(&format!("package shop; message Order {{ Money total = 1; }} {MONEY}"));
    assert_eq!(verdict(&order("@.Money total = 1;", "common", MONEY), &local), "");
}

#[test]
fn a_moved_message_keeps_its_name_and_the_types_of_its_fields() {
    for fields in ["@.Money total = 1;", "map<string, @.Money> totals = 1;"] {
        for (old, new, expected) in [
            ("int64 cents = 1;", "int32 amount = 1; string note = 9;", ""),
            ("Unit", "Currency", ""),
            ("int64 cents", "string cents", "FIELD_SCALAR_KIND_CHANGED v2.Money.cents"),
            ("Unit unit", "Tax unit", "FIELD_KIND_CHANGED v2.Money.unit"),
            ("string source", "double source", "FIELD_SCALAR_KIND_CHANGED v2.Money.Rate.source"),
            ("fixed32 percent", "float percent", "FIELD_SCALAR_KIND_CHANGED v2.Tax.percent"),
            ("Tax", "Duty", "FIELD_NAMED_TYPE_CHANGED v2.Money.tax"),
        ] {
            let reader = order(fields, "v2", &MONEY.replace(old, new));
            assert_eq!(verdict(&order(fields, "v1", MONEY), &reader), expected, "{fields} {new}");
        }
    }

    // An enclosing message is a part of the name.
    let nested = order("@.Money.Rate rate = 1;", "v1", MONEY);
    let unnested = order("@.Rate rate = 1;", "v2", "message Rate { string source = 1; }");
    assert_eq!(verdict(&nested, &unnested), "FIELD_NAMED_TYPE_CHANGED Order.rate");
}

#[test]
fn a_field_may_leave_a_oneof_but_not_join_fields_that_it_was_independent_of() {
    let schema = |body: &str| {
        let fields = [("A", "int32 a = 1;"), ("B", "int32 b = 2;"), ("C", "int32 c = 3;")];
        let body = fields.iter().fold(body.to_owned(), |body, (letter, field)| body.replace(letter, field));
        proto3(&format!("message M {{ {body} }}"))
    };
    let both = "oneof o { A B }";
    for (old, new, backward, forward) in [
        (both, "oneof o { A } B", "", "FIELD_MOVED_TO_EXISTING_ONEOF M.b"),
        (both, "oneof o { A } optional B", "", "FIELD_MOVED_TO_EXISTING_ONEOF M.b"),
        (both, "oneof o { A } oneof p { B }", "", "FIELD_MOVED_TO_EXISTING_ONEOF M.a"),
        (both, "oneof o { C } A B", "", "ONEOF_FIELD_REMOVED M.c, MULTIPLE_FIELDS_MOVED_TO_ONEOF M.a"),
        (both, "C", "", ""),
        ("oneof o { A } B", "A oneof p { B }", "", ""),
        (both, "A", "ONEOF_FIELD_REMOVED M.b", ""),
        (both, "oneof renamed { A }", "ONEOF_FIELD_REMOVED M.b", ""),
        ("oneof o { A }", "oneof o { B }", "ONEOF_FIELD_REMOVED M.a", "ONEOF_FIELD_REMOVED M.b"),
        ("oneof o { A }", "string a = 1;", "FIELD_SCALAR_KIND_CHANGED M.a", "FIELD_SCALAR_KIND_CHANGED M.a"),
    ] {
        let verdicts = [verdict(&schema(old), &schema(new)), verdict(&schema(new), &schema(old))];
        assert_eq!(verdicts, [backward, forward], "{old} to {new}");
    }
}
