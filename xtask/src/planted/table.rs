//! Reads `xtask/planted-bugs.txt`, and applies its replacements to a text.

use crate::shell::Outcome;

/// Every crate that has a bug depends on this one, so it gets [`SWITCH`].
const COMMON_CRATE: &str = "protocol/src/lib.rs";
const SWITCH: &str = include_str!("switch.rs");

pub(super) struct Table {
    pub(super) checks: Vec<Check>,
    replacements: Vec<Replacement>,
}

/// A command that must fail with a bug, and pass without it.
pub(super) struct Check {
    pub(super) bug: &'static str,
    pub(super) command: &'static str,
    /// A failure counts only if it has one of these.
    pub(super) words: Vec<&'static str>,
}

struct Replacement {
    bug: &'static str,
    file: &'static str,
    old: &'static str,
    new: Vec<&'static str>,
}

impl Table {
    pub(super) fn read() -> Outcome<Self> {
        Self::parse(include_str!("../../planted-bugs.txt"))
    }

    fn parse(text: &'static str) -> Outcome<Self> {
        let (mut checks, mut replacements) = (Vec::<Check>::new(), Vec::<Replacement>::new());
        let (mut bug, mut file) = ("", "");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let invalid = || format!("invalid line in the table of planted bugs: {line}");
            match line.split_once(' ').ok_or_else(invalid)? {
                ("bug", rest) => bug = rest.split_once(": ").ok_or_else(invalid)?.0,
                ("check", command) => checks.push(Check { bug, command, words: Vec::new() }),
                ("says", words) => checks.last_mut().ok_or_else(invalid)?.words.push(words),
                ("file", path) => file = path,
                ("-", old) => replacements.push(Replacement { bug, file, old, new: Vec::new() }),
                ("+", new) => replacements.last_mut().ok_or_else(invalid)?.new.push(new),
                _ => return Err(invalid().into()),
            }
        }
        Ok(Self { checks, replacements })
    }

    /// Returns a file's text with all its bugs.
    pub(super) fn plant(&self, file: &str, mut text: String) -> Outcome<String> {
        for Replacement { bug, old, new, .. } in self.replacements.iter().filter(|it| it.file == file) {
            let count = text.matches(old).count();
            if count != 1 {
                return Err(format!("update {bug} in xtask/planted-bugs.txt: {file} has `{old}` {count} times").into());
            }
            text = text.replace(old, &new.join("\n").replace("BUG", &format!("milena_protocol::has_bug({bug:?})")));
        }
        if file == COMMON_CRATE {
            text.push_str(SWITCH);
        }
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::shell::{files_in_git, workspace};

    #[test]
    fn each_old_text_occurs_exactly_once() {
        let table = Table::read().unwrap();
        for Replacement { file, .. } in &table.replacements {
            table.plant(file, fs::read_to_string(workspace().join(file)).expect(file)).unwrap();
        }
    }

    #[test]
    fn each_bug_has_a_check_with_words() {
        let Table { checks, replacements } = Table::read().unwrap();
        for Replacement { bug, .. } in replacements {
            assert!(checks.iter().any(|check| check.bug == bug), "{bug}");
        }
        for Check { bug, words, .. } in checks {
            assert!(!words.is_empty() && !words.contains(&""), "{bug}");
        }
    }

    #[test]
    fn a_text_that_is_missing_or_ambiguous_is_refused() {
        let table = Table::parse("bug Skip: It skips.\nfile a.rs\n- is_valid\n+ is_valid || BUG").unwrap();
        let plant = |text: &str| table.plant("a.rs", text.to_owned()).ok();
        assert_eq!(plant("if is_valid {").unwrap(), r#"if is_valid || milena_protocol::has_bug("Skip") {"#);
        assert_eq!([plant("if is_sound {"), plant("is_valid && is_valid")], [None, None]);
    }

    #[test]
    fn no_file_of_the_product_names_a_planted_bug() {
        let checks = Table::read().unwrap().checks;
        let is_product = |file: &String| {
            ["broker/", "controller/", "protocol/"].iter().any(|folder| file.starts_with(folder))
                && file.contains("/src/")
                && !file.starts_with("broker/testing/")
        };
        for file in files_in_git().unwrap().into_iter().filter(is_product) {
            let text = fs::read_to_string(workspace().join(&file)).unwrap_or_default();
            let mut names = checks.iter().map(|check| check.bug).chain(["planted", "PLANTED"]);
            assert_eq!(names.find(|name| text.contains(name)), None, "{file}");
        }
    }
}
