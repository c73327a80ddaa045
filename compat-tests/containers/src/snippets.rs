//! The manual's snippets for Testcontainers are parts of the programs that these tests run.
//!
//! Each paragraph of a snippet must stand in its program, line by line. Only the indentation may differ.

use crate::Outcome;

const PAGE: &str = include_str!("../../../docs/in-your-tests.md");

/// The language of a code block, and its program.
const PROGRAMS: [(&str, &str); 5] = [
    ("java", include_str!("../files/Containers.java")),
    ("go", include_str!("../go/containers_test.go")),
    ("python", include_str!("../files/containers.py")),
    ("javascript", include_str!("../files/containers.mjs")),
    ("rust", include_str!("testcontainers.rs")),
];

pub(crate) fn are_in_the_programs() -> Outcome {
    check(PAGE)
}

fn check(page: &str) -> Outcome {
    let section = page.split("\n## ").find(|section| section.starts_with("Testcontainers\n"));
    let blocks = section.ok_or("the page has no section on Testcontainers")?.split("\n```").skip(1).step_by(2);
    let blocks: Vec<(&str, &str)> = blocks.filter_map(|block| block.split_once('\n')).collect();

    for (language, program) in PROGRAMS {
        let snippets: Vec<&str> = blocks.iter().filter(|block| block.0 == language).map(|block| block.1).collect();
        if snippets.is_empty() {
            return Err(format!("the page has no snippet in {language}").into());
        }
        let program = unindented(program);
        let mut paragraphs = snippets.iter().flat_map(|snippet| snippet.split("\n\n"));
        if let Some(missing) = paragraphs.find(|paragraph| !program.contains(&unindented(paragraph))) {
            return Err(format!("the program in {language} lacks these lines of the page:\n{missing}").into());
        }
    }
    Ok(())
}

/// Each line stands between two line breaks, so only whole lines match.
fn unindented(code: &str) -> String {
    code.lines().flat_map(|line| ["\n", line.trim_start()]).chain(["\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_programs_have_the_snippets_of_the_manual() {
        are_in_the_programs().unwrap();
    }

    #[test]
    fn a_changed_or_missing_snippet_fails() {
        for (old, new) in [(".with_kraft() as", " as"), ("    kafka.start();\n", ""), ("```go\n", "```\n")] {
            assert!(check(&PAGE.replace(old, new)).is_err(), "{old}");
        }
    }
}
