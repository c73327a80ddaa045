//! Notices that a scenario asks something else than when it was recorded.
//!
//! Answers say nothing without their questions, so a recording carries a fingerprint of the program text that asks: the
//! scenario's function and all functions, types and constants of `src/scenarios` and the client programs that
//! it uses, directly or by way of others. Comments and line breaks do not count. The harness below the scenarios
//! (`context`, `raw`, `cluster`) is left out, except for the settings that all brokers share.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use crate::{Outcome, cluster::USUAL_SETTINGS, scenarios::Scenario};

/// The program text of all scenarios.
pub(crate) struct Questions {
    /// The files with scenarios, by their path inside the package.
    sources: BTreeMap<PathBuf, Source>,
    items: Vec<Item>,
    /// Indices of `items`.
    by_name: BTreeMap<String, Vec<usize>>,
}

struct Source {
    text: String,
    /// All words of its imports, and those after a `::`.
    imports: BTreeSet<String>,
}

/// A function, type, constant or `impl` block of a source file, or a whole program.
struct Item {
    file: PathBuf,
    text: String,
}

impl Questions {
    /// Reads the sources of the package in this directory.
    pub(crate) fn read(home: &Path) -> Outcome<Self> {
        let mut questions = Self { sources: BTreeMap::new(), items: Vec::new(), by_name: BTreeMap::new() };
        for dir in ["src/scenarios", "java", "javascript", "python"] {
            questions.read_dir(home, Path::new(dir))?;
        }
        Ok(questions)
    }

    fn read_dir(&mut self, home: &Path, dir: &Path) -> Outcome {
        let mut names: Vec<_> = fs::read_dir(home.join(dir))?.flatten().map(|entry| entry.file_name()).collect();
        names.sort();
        for path in names.into_iter().map(|name| dir.join(name)) {
            if home.join(&path).is_dir() {
                self.read_dir(home, &path)?;
            } else {
                self.add_file(path.clone(), fs::read_to_string(home.join(&path))?);
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: PathBuf, text: String) {
        if path.extension().is_some_and(|extension| extension == "rs") {
            let paths = text.split("::").skip(1).filter_map(|rest| words(rest).next());
            let mut imports: BTreeSet<String> = paths.map(str::to_owned).collect();
            for item in items(&text) {
                if item.starts_with("use ") {
                    imports.extend(words(&item).map(str::to_owned));
                } else {
                    self.add_item(&names(&item), &path, &item);
                }
            }
            self.sources.insert(path, Source { text, imports });
        } else {
            let program = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            self.add_item(&[&program], &path, &text);
        }
    }

    fn add_item(&mut self, names: &[&str], file: &Path, text: &str) {
        for &name in names {
            self.by_name.entry(name.to_owned()).or_default().push(self.items.len());
        }
        self.items.push(Item { file: file.to_owned(), text: text.to_owned() });
    }

    /// Equal as long as the scenario asks the same.
    pub(crate) fn fingerprint(&self, scenario: &Scenario) -> Outcome<String> {
        let place = Path::new(scenario.place.file());
        let (file, source) = self
            .sources
            .iter()
            .find(|(file, _)| place.ends_with(file))
            .ok_or_else(|| format!("{} is no source of scenarios", place.display()))?;
        let row = expression(&source.text, scenario.place.line(), scenario.place.column());
        let mut asked = squeezed(row);
        for part in self.parts(file, row) {
            asked.push_str(&squeezed(&self.items[part].text));
        }
        let settings = format!("{USUAL_SETTINGS}{:?}{:?}", scenario.config, scenario.reference);
        Ok(format!("{:08x}", crc32c::crc32c((settings + &asked).as_bytes())))
    }

    /// All items that this text of this file names, and those that they name.
    fn parts(&self, file: &Path, text: &str) -> BTreeSet<usize> {
        let mut parts = BTreeSet::new();
        let mut open = vec![(file, text)];
        while let Some((file, text)) = open.pop() {
            for part in free_words(text).flat_map(|word| self.named(file, word)) {
                if parts.insert(part) {
                    open.push((&self.items[part].file, &self.items[part].text));
                }
            }
        }
        parts
    }

    /// What a word in this file means: something of the same file, else what was imported or is a program.
    fn named(&self, file: &Path, word: &str) -> Vec<usize> {
        let all = self.by_name.get(word).map_or(&[][..], Vec::as_slice);
        let here: Vec<usize> = all.iter().copied().filter(|&item| self.items[item].file == file).collect();
        if !here.is_empty() {
            return here;
        }
        let imported = self.sources.get(file).is_some_and(|source| source.imports.contains(word));
        let can_be_meant = |&item: &usize| {
            let item = &self.items[item];
            !self.sources.contains_key(&item.file)
                || (imported && (item.text.starts_with("pub(") || item.text.starts_with("impl")))
        };
        all.iter().copied().filter(can_be_meant).collect()
    }
}

/// The items of a formatted source file, without the list of scenarios.
fn items(text: &str) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for line in text.lines().filter(|line| !line.trim_start().starts_with("//") && !line.starts_with('#')) {
        let begins = line.starts_with(|first: char| first.is_ascii_alphabetic());
        match items.last_mut() {
            Some(item) if !begins => item.push_str(line),
            _ => items.push(line.to_owned()),
        }
        if let Some(item) = items.last_mut() {
            item.push('\n');
        }
    }
    items.retain(|item| !item.contains("const SCENARIOS"));
    items
}

/// What other items call this one.
fn names(item: &str) -> Vec<&str> {
    let private = item.strip_prefix("pub(crate) ").or(item.strip_prefix("pub(super) ")).unwrap_or(item);
    let header = private.split(['{', '=', '(', ';']).next().unwrap_or_default();
    let mut words = words(header);
    match words
        .by_ref()
        .find(|word| ["impl", "fn", "const", "static", "struct", "enum", "type", "trait"].contains(word))
    {
        Some("impl") => words.collect(),
        Some("const") if item.contains("const fn ") => words.skip(1).take(1).collect(),
        Some(_) => words.take(1).collect(),
        None => Vec::new(),
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The words of a program text that are no names of methods or fields.
fn free_words(text: &str) -> impl Iterator<Item = &str> {
    let mut before = "";
    text.split('.').flat_map(move |piece| {
        // Between the dots of a range is nothing.
        let is_member = !before.is_empty() && piece.starts_with(|c: char| c.is_alphabetic() || c == '_');
        before = piece;
        words(piece).skip(usize::from(is_member))
    })
}

/// The call that begins at this place, up to its closing parenthesis.
fn expression(text: &str, line: u32, column: u32) -> &str {
    let before: usize = text.split_inclusive('\n').take(line as usize - 1).map(str::len).sum();
    let text = &text[before + column as usize - 1..];
    let mut depth = 0;
    for (index, c) in text.char_indices() {
        match c {
            '(' => depth += 1,
            ')' if depth == 1 => return &text[..=index],
            ')' => depth -= 1,
            _ => {}
        }
    }
    text
}

/// Without what a formatter may change.
fn squeezed(text: &str) -> String {
    let mut text: String = text.chars().filter(|c| !c.is_whitespace()).collect();
    for close in [")", "]", "}"] {
        text = text.replace(&format!(",{close}"), close);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "use x::y;\n\n\
        pub(crate) const SCENARIOS: &[Scenario] = &[\n    shared(\"a/one\", one),\n    shared(\"a/two\", |c| two(c, LIMIT)),\n];\n\n\
        const LIMIT: i32 = 5;\n\n\
        /// Asks.\nfn one(context: &mut Context<'_>) {\n    helper(context);\n}\n\n\
        fn two(context: &mut Context<'_>, limit: i32) {}\n\n\
        fn helper(context: &Context<'_>) {\n    program(\"Client\");\n}\n";

    fn questions(source: &str, client: &str) -> Questions {
        let mut questions = Questions { sources: BTreeMap::new(), items: Vec::new(), by_name: BTreeMap::new() };
        questions.add_file("src/scenarios/a.rs".into(), source.to_owned());
        questions.add_file("java/Client.java".into(), client.to_owned());
        questions
    }

    /// What scenario `one` or `two` of the source consists of.
    fn asked(source: &str, client: &str, scenario: &str) -> String {
        let questions = questions(source, client);
        let line = source.lines().position(|line| line.contains(&format!("a/{scenario}"))).unwrap();
        let row = expression(source, line as u32 + 1, 5);
        let parts = questions.parts(Path::new("src/scenarios/a.rs"), row);
        squeezed(row) + &parts.into_iter().map(|part| squeezed(&questions.items[part].text)).collect::<String>()
    }

    #[test]
    fn a_scenario_changes_with_what_it_calls_and_no_other_does() {
        let changed = SOURCE.replace("helper(context);", "helper(context, 2);");
        assert_ne!(asked(SOURCE, "", "one"), asked(&changed, "", "one"));
        assert_eq!(asked(SOURCE, "", "two"), asked(&changed, "", "two"));
        let changed = SOURCE.replace("= 5", "= 6");
        assert_eq!(asked(SOURCE, "", "one"), asked(&changed, "", "one"));
        assert_ne!(asked(SOURCE, "", "two"), asked(&changed, "", "two"));
    }

    #[test]
    fn a_scenario_changes_with_the_program_that_its_helper_runs() {
        assert_ne!(asked(SOURCE, "class Client", "one"), asked(SOURCE, "class Client2", "one"));
        assert_eq!(asked(SOURCE, "class Client", "two"), asked(SOURCE, "class Client2", "two"));
    }

    #[test]
    fn a_word_means_something_of_another_file_only_if_it_was_imported() {
        let mut questions = questions(SOURCE, "");
        questions
            .add_file("src/scenarios/b.rs".into(), "pub(crate) fn context() {}\n\npub(crate) fn shared() {}\n".into());
        let file = Path::new("src/scenarios/a.rs");
        assert!(questions.named(file, "context").is_empty());
        questions.add_file(file.into(), SOURCE.replace("use x::y", "use super::b::{context, y}"));
        assert_eq!(questions.named(file, "context").len(), 1);
    }

    #[test]
    fn names_of_methods_and_fields_mean_no_items() {
        let found: Vec<&str> = free_words("context.cluster\n    .start(0..LIMIT, One::new())").collect();
        assert_eq!(found, ["context", "0", "LIMIT", "One", "new"]);
    }

    #[test]
    fn comments_and_line_breaks_change_nothing() {
        let changed = SOURCE
            .replace("/// Asks.", "/// Asks something.")
            .replace("helper(context);", "helper(\n        context,\n    );");
        assert_eq!(asked(SOURCE, "", "one"), asked(&changed, "", "one"));
    }
}
