//! Generates `docs/planted-bugs.md` from the comments of the bugs, and from the tests that name them.

use std::fs;

use super::in_workspace;

/// The page, with a placeholder for the rows of each table.
const TEMPLATE: &str = include_str!("planted_bugs.md");

/// The tests that look for the bugs of a node: a name for the page, a file, and the text after which the file names them.
/// The first match counts.
const FINDERS: [(&str, &str, &str); 6] = [
    ("`cargo xtask planted`", "compat-tests/src/planted.rs", "const BUGS"),
    ("simulated mirrors", "broker/testing/sim-nodes/src/planted.rs", "const BUGS_OF_MIRRORS"),
    ("simulated nodes", "broker/testing/sim-nodes/src/planted.rs", "const BUGS"),
    ("`compat moving --planted`", "compat-tests/src/moving/mod.rs", "const "),
    ("`compat mirroring --planted`", "compat-tests/src/mirroring/mod.rs", "const "),
    ("`broker/tests/replication/returned.rs`", "broker/tests/replication/returned.rs", "#[test]"),
];

pub(crate) fn page() -> String {
    let node: Vec<String> = variants("broker/storage/src/planted.rs", "pub enum Bug {")
        .iter()
        .map(|(name, comment)| format!("| `{name}` | {comment} | {} |", finder(name)))
        .collect();
    let partition: Vec<String> = variants("broker/testing/sim-partition/src/planted.rs", "pub enum Planted {")
        .iter()
        .map(|(name, comment)| format!("| `{name}` | {comment} |"))
        .collect();
    TEMPLATE.replace("NODE_ROWS", &node.join("\n")).replace("PARTITION_ROWS", &partition.join("\n"))
}

/// The text of a source file after the first `start`.
fn source_after(path: &str, start: &str) -> String {
    let source = fs::read_to_string(in_workspace(path)).expect("the source file is in this workspace");
    let (_, rest) = source.split_once(start).unwrap_or_else(|| panic!("{path} lacks `{start}`"));
    rest.to_owned()
}

/// The name and the doc comment of each variant of the enum that begins with `head`.
fn variants(path: &str, head: &str) -> Vec<(String, String)> {
    let source = source_after(path, head);
    let mut found = Vec::new();
    let mut comment: Vec<&str> = Vec::new();
    for line in source.lines().map(str::trim).take_while(|line| *line != "}") {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if let Some(name) = line.strip_suffix(',') {
            found.push((name.to_owned(), comment.join(" ")));
            comment.clear();
        }
    }
    found
}

/// The test that looks for this bug.
fn finder(bug: &str) -> &'static str {
    let quoted = format!("\"{bug}\"");
    let found = FINDERS.into_iter().find(|(_, path, start)| source_after(path, start).contains(&quoted));
    found.unwrap_or_else(|| panic!("no test looks for the planted bug {bug}")).0
}
