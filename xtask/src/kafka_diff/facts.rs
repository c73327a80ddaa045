//! What a Kafka or Milena defines, in one form for all kinds of definitions.

use std::collections::BTreeMap;

/// The values of one subject, by attribute: `default`, `last version`, `field Topics.Name`.
pub(super) type Attributes = BTreeMap<String, String>;
/// All subjects: `topic key retention.ms`, `api Fetch on brokers`, `message FetchRequest`.
pub(super) type Facts = BTreeMap<String, Attributes>;

/// Reads lines of subject, attribute and value between tabs, and a table of messages as `cargo xtask definitions` writes it.
pub(super) fn parse(printed: &str, table: &str) -> Result<Facts, String> {
    let mut facts = Facts::new();
    let mut add = |subject: &str, attribute: &str, value: &str| {
        let attributes = facts.entry(subject.to_owned()).or_default();
        match attributes.insert(attribute.to_owned(), value.to_owned()) {
            Some(_) => Err(format!("{subject} has two values of {attribute}")),
            None => Ok(()),
        }
    };

    for line in printed.lines() {
        let columns: Vec<&str> = line.splitn(3, '\t').collect();
        let [subject, attribute, value] = columns[..] else { return Err(format!("not a fact: {line}")) };
        add(subject, attribute, value)?;
    }

    // The names of the message, and of the fields down to the present one.
    let mut path = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words = line.trim_start();
        let (name, definition) = words.split_once(' ').ok_or_else(|| format!("not a definition: {line}"))?;
        path.truncate((line.len() - words.len()) / 2);
        path.push(name);
        let attribute = if path.len() == 1 { "head".to_owned() } else { format!("field {}", path[1..].join(".")) };
        add(&format!("message {}", path[0]), &attribute, definition)?;
    }
    Ok(facts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_committed_table_is_a_fact() {
        let table = include_str!("../../../protocol/src/definitions/table.txt");
        let facts = parse("", table).unwrap();
        let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        assert_eq!(facts.values().map(Attributes::len).sum::<usize>(), lines.count());
        assert_eq!(facts["message ProduceRequest"]["field TopicData.PartitionData.Index"], "int32 0+");
    }

    #[test]
    fn refuses_what_would_hide_a_fact() {
        assert_eq!(parse("a\tb", "").unwrap_err(), "not a fact: a\tb");
        assert_eq!(parse("a\tb\t1\na\tb\t2", "").unwrap_err(), "a has two values of b");
    }
}
