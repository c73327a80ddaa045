//! `docs/log-lines.md` explains only lines that exist.

use std::fs;

use super::{files, in_workspace};

const PAGE: &str = "docs/log-lines.md";

/// Folders with code that does not run in a node.
const NOT_IN_A_NODE: [&str; 4] = ["tests", "examples", "testing", "tools"];

/// A line in the first column of a table.
#[derive(Debug)]
struct Explained {
    is_error: bool,
    /// `…` stands for what varies.
    text: String,
}

impl Explained {
    fn fixed_parts(&self) -> impl Iterator<Item = &str> {
        self.text.split('…').map(|part| part.trim_matches([' ', ':', ';', '.', ',']))
    }

    fn explains_error(&self, message: &str) -> bool {
        self.is_error && self.fixed_parts().all(|part| message.contains(part))
    }
}

fn explained_lines() -> Vec<Explained> {
    let page = fs::read_to_string(in_workspace(PAGE)).expect("the page exists");
    let mut lines = Vec::new();
    for cell in page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next()) {
        let texts = cell.split('`').skip(1).step_by(2);
        lines.extend(texts.map(|text| Explained { is_error: cell.starts_with("ERROR "), text: text.to_owned() }));
    }
    assert!(lines.len() > 10, "the tables are where this test looks: {lines:?}");
    lines
}

/// The code of a node without comments and tests, each string on one line.
fn code() -> String {
    let root = in_workspace("");
    let mut code = String::new();
    for path in ["broker", "controller"].iter().flat_map(|folder| files(&root.join(folder), "rs")) {
        let mut folders = path.strip_prefix(&root).expect("it was found below").iter();
        if folders.any(|folder| NOT_IN_A_NODE.iter().any(|name| folder == *name)) {
            continue;
        }
        let text = fs::read_to_string(path).expect("a source file is text");
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for line in text.lines().map(str::trim_start).filter(|line| !line.starts_with("//")) {
            code += line.strip_suffix('\\').unwrap_or(line);
        }
    }
    code
}

/// The format string of every `error!` in `code`.
fn error_messages(code: &str) -> Vec<String> {
    let message = |call: &str| {
        let arguments = match call.strip_prefix("target:") {
            Some(rest) => rest.split_once(',')?.1,
            None => call,
        };
        Some(arguments.replace("\\\"", "'").split('"').nth(1)?.to_owned())
    };
    let calls = code.match_indices("error!(").filter(|(at, _)| !code[..*at].ends_with('_'));
    let calls = calls.map(|(at, start)| code[at + start.len()..].chars().take(1000).collect::<String>());
    calls.map(|call| message(&call).unwrap_or(call)).collect()
}

#[test]
fn every_explained_line_exists() {
    let (code, explained) = (code(), explained_lines());
    let errors = error_messages(&code);
    let exists = |line: &&Explained| {
        if line.is_error {
            errors.iter().any(|message| line.explains_error(message))
        } else {
            line.fixed_parts().all(|part| code.contains(part))
        }
    };
    let unknown: Vec<_> = explained.iter().filter(|line| !exists(line)).collect();
    assert!(unknown.is_empty(), "{PAGE} explains lines that no node logs: {unknown:#?}");
}

#[test]
fn finds_the_message_after_a_target() {
    let code = r#"error!("a {x}"); tracing::error!(target: "t", "b \"c\"", d); error!(target: T,"e"); my_error!("f")"#;
    assert_eq!(error_messages(code), ["a {x}", "b 'c'", "e"]);
}
