//! Compares a parser with Kafka's, on the inputs in `golden/accepted.txt`. `golden/Accepted.java` makes that file.

/// Asserts that `parse` accepts each input that Kafka's parser of this name accepts, and finds the same items in any
/// order.
#[track_caller]
pub(crate) fn check(parser: &str, parse: impl Fn(&str) -> Option<Vec<String>>) {
    let lines = include_str!("../golden/accepted.txt").lines();
    let cases = lines.filter_map(|line| line.strip_prefix(parser)?.strip_prefix('\t'));
    let cases: Vec<(String, Vec<String>)> = cases.map(|case| serde_json::from_str(case).unwrap()).collect();
    assert!(!cases.is_empty(), "the table has no input for {parser}");

    let difference = |(input, expected): &(String, Vec<String>)| {
        let mut found = parse(input);
        if let Some(items) = &mut found {
            items.sort();
            items.dedup();
        }
        (found.as_ref() != Some(expected)).then(|| format!("{input:?}: {found:?}, but Kafka finds {expected:?}"))
    };
    let differences: Vec<String> = cases.iter().filter_map(difference).collect();
    assert!(differences.is_empty(), "{parser}:\n{}", differences.join("\n"));
}

/// The options of a tool that was given one option with a value.
pub(crate) fn options(known: &[crate::options::Opt], name: &str, value: &str) -> crate::options::Options {
    crate::options::Options::parse("", known, &[format!("--{name}"), value.to_owned()]).unwrap()
}
