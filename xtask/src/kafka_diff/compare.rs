//! Finds the differences between two sets of facts, and their reasons. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Attributes, Facts};

/// An attribute of Milena's keys that do less than Kafka's. Its value is the reason, from the key's documentation.
const LIMIT: &str = "limit";

/// One subject or attribute in which two sides differ.
#[derive(Debug)]
pub(super) struct Difference {
    /// What the file of reasons repeats. It has both values, so a reason does not cover a later change.
    pub(super) line: String,
    /// The attributes of a subject that only one side has.
    pub(super) details: Vec<String>,
}

/// The differences between two sides, each of which has a name.
pub(super) fn differences(left: (&str, &Facts), right: (&str, &Facts)) -> Vec<Difference> {
    let ((left_name, left), (right_name, right)) = (left, right);
    let mut found = Vec::new();
    for (subject, of_left, of_right) in paired(left, right) {
        let only_in = |name: &str, attributes: &Attributes| Difference {
            line: format!("{subject}: only in {name}"),
            details: attributes.iter().map(|(attribute, value)| format!("{attribute}: {value}")).collect(),
        };
        let (Some(of_left), Some(of_right)) = (of_left, of_right) else {
            found.extend(of_left.map(|attributes| only_in(left_name, attributes)));
            found.extend(of_right.map(|attributes| only_in(right_name, attributes)));
            continue;
        };

        for (attribute, one, other) in paired(of_left, of_right) {
            if one != other && attribute != LIMIT {
                let [one, other] = [one, other].map(|value| value.map_or("nothing", String::as_str));
                let line = format!("{subject}, {attribute}: {one} in {left_name}, {other} in {right_name}");
                found.push(Difference { line, details: Vec::new() });
            }
        }
    }
    found
}

/// Every name of two maps, with its value in each.
fn paired<'a, T>(
    left: &'a BTreeMap<String, T>,
    right: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a str, Option<&'a T>, Option<&'a T>)> {
    let names: BTreeSet<&str> = left.keys().chain(right.keys()).map(String::as_str).collect();
    names.into_iter().map(move |name| (name, left.get(name), right.get(name)))
}

/// The differences between a Kafka and Milena, sorted by whether they have a reason.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The lines of differences, by their reason.
    pub(super) explained: BTreeMap<String, Vec<String>>,
    pub(super) unexplained: Vec<Difference>,
    /// Lines in the file of reasons that match no difference.
    pub(super) unused: Vec<String>,
}

impl Verdict {
    /// Compares, and looks each difference up in the text of the file of reasons.
    pub(super) fn of(kafka: &Facts, milena: &Facts, reasons: &str) -> Result<Self, String> {
        let mut reasons = parse_reasons(reasons)?;
        let mut verdict = Self::default();
        for difference in differences(("Kafka", kafka), ("Milena", milena)) {
            match reasons.remove(difference.line.as_str()) {
                Some(reason) => verdict.explained.entry(reason).or_default().push(difference.line),
                None => verdict.unexplained.push(difference),
            }
        }
        for (subject, attributes) in milena {
            if let Some(reason) = attributes.get(LIMIT) {
                verdict.explained.entry(reason.clone()).or_default().push(subject.clone());
            }
        }
        verdict.unused = reasons.into_keys().map(str::to_owned).collect();
        Ok(verdict)
    }

    pub(super) fn passes(&self) -> bool {
        self.unexplained.is_empty() && self.unused.is_empty()
    }
}

/// The reason of each line. A paragraph has a reason, and then its differences as indented lines.
fn parse_reasons(text: &str) -> Result<BTreeMap<&str, String>, String> {
    let mut reasons = BTreeMap::new();
    for paragraph in text.split("\n\n") {
        let lines = paragraph.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let (listed, reason): (Vec<&str>, Vec<&str>) = lines.partition(|line| line.starts_with(' '));
        if listed.is_empty() != reason.is_empty() {
            return Err(format!("a paragraph needs a reason and a difference:\n{paragraph}"));
        }
        for line in listed.into_iter().map(str::trim) {
            if reasons.insert(line, reason.join(" ")).is_some() {
                return Err(format!("listed twice: {line}"));
            }
        }
    }
    Ok(reasons)
}

#[cfg(test)]
mod tests {
    use super::super::facts::parse;
    use super::*;

    const PRINTED: &str = "api Fetch on brokers\tlast version\t18\n\
                           feature share.version\tlast level\t2\n\
                           group record 3\tlast version\t0\n\
                           error STALE\tcode\t77\n\
                           broker key a\ttype\tINT\n\
                           broker key a\tdefault\t5\n\
                           broker key a\tvalidator\tnone\n\
                           broker key a\tupdate mode\tread-only\n";
    const TABLE: &str = "# A comment.\n\nR request versions=0-3\n  Topics []Topic 0+\n    Id uuid 1+\n  Id int32 0+\n";

    /// The facts above with one text replaced.
    fn changed(old: &str, new: &str) -> Facts {
        parse(&PRINTED.replace(old, new), &TABLE.replace(old, new)).unwrap()
    }

    fn unchanged() -> Facts {
        parse(PRINTED, TABLE).unwrap()
    }

    fn check(old: &str, new: &str, expected: &[&str]) {
        let found = differences(("A", &unchanged()), ("B", &changed(old, new)));
        assert_eq!(found.into_iter().map(|difference| difference.line).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn notices_apis_records_features_and_errors() {
        check("\t18", "\t19", &["api Fetch on brokers, last version: 18 in A, 19 in B"]);
        check("brokers", "others", &["api Fetch on brokers: only in A", "api Fetch on others: only in B"]);
        check("level\t2", "level\t3", &["feature share.version, last level: 2 in A, 3 in B"]);
        check("version\t0", "version\t1", &["group record 3, last version: 0 in A, 1 in B"]);
        check("\t77", "\t78", &["error STALE, code: 77 in A, 78 in B"]);
        check("error STALE\tcode\t77\n", "", &["error STALE: only in A"]);
    }

    #[test]
    fn notices_each_part_of_a_key() {
        check("INT", "LONG", &["broker key a, type: INT in A, LONG in B"]);
        check("broker key a\tdefault\t5\n", "", &["broker key a, default: 5 in A, nothing in B"]);
        check("none", "at least 1", &["broker key a, validator: none in A, at least 1 in B"]);
        check("read-only", "per-broker", &["broker key a, update mode: read-only in A, per-broker in B"]);
    }

    #[test]
    fn notices_versions_and_fields_of_messages() {
        check("A comment", "Another one", &[]);
        check("0-3", "0-4", &["message R, head: request versions=0-3 in A, request versions=0-4 in B"]);
        check("uuid 1+", "uuid 2+", &["message R, field Topics.Id: uuid 1+ in A, uuid 2+ in B"]);
        let tagged = "1+\n    Rack string 3+ tag=0@3+\n";
        check("1+\n", tagged, &["message R, field Topics.Rack: nothing in A, string 3+ tag=0@3+ in B"]);
    }

    #[test]
    fn a_new_subject_shows_its_attributes() {
        let found = differences(("A", &changed("error STALE\tcode\t77\n", "")), ("B", &unchanged()));
        assert_eq!(found[0].line, "error STALE: only in B");
        assert_eq!(found[0].details, ["code: 77"]);
    }

    #[test]
    fn a_difference_needs_a_reason_and_a_reason_needs_a_difference() {
        let reasons = "# A comment.\n\nIt is\nlarger.\n  broker key a, type: INT in Kafka, LONG in Milena\n";
        let verdict = |kind: &str, reasons: &str| Verdict::of(&unchanged(), &changed("INT", kind), reasons).unwrap();
        assert!(verdict("INT", "").passes());
        assert!(verdict("LONG", reasons).passes());
        assert!(verdict("LONG", reasons).explained.contains_key("It is larger."));

        for (kind, reasons, counts) in [("LONG", "", (1, 0)), ("INT", reasons, (0, 1)), ("SHORT", reasons, (1, 1))] {
            let verdict = verdict(kind, reasons);
            assert_eq!((verdict.unexplained.len(), verdict.unused.len()), counts);
            assert!(!verdict.passes());
        }
    }

    #[test]
    fn a_key_without_effect_brings_its_reason() {
        let milena = changed("INT\n", "INT\nbroker key a\tlimit\tNo threads.\n");
        let verdict = Verdict::of(&unchanged(), &milena, "").unwrap();
        assert!(verdict.passes());
        assert_eq!(verdict.explained["No threads."], ["broker key a"]);
    }

    #[test]
    fn refuses_an_incomplete_paragraph_and_a_repeated_line() {
        for text in ["Why.\n  a\n\n  b\n", "Why.\n\nBecause.\n  a\n", "Why.\n  a\n\nBecause.\n  a\n"] {
            assert!(parse_reasons(text).is_err(), "{text}");
        }
    }
}
