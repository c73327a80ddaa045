//! The files that clients import without registering them. Each is parsed at its first use.
//!
//! `built_in.txt` has their declarations, each file after a line `# PATH`. They have no options.
//! `MessageOptions` lacks `map_entry`, which is part of the tree instead.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};

use super::unit::Unit;
use super::{link, parser};

type Files = BTreeMap<&'static str, (&'static str, OnceLock<Arc<Unit>>)>;

static FILES: LazyLock<Files> = LazyLock::new(|| {
    let files = include_str!("built_in.txt").split("# ").filter_map(|section| section.split_once('\n'));
    files.map(|(path, text)| (path, (text, OnceLock::new()))).collect()
});

pub(super) fn file(path: &str) -> Option<&'static Arc<Unit>> {
    let (text, unit) = FILES.get(path)?;
    Some(unit.get_or_init(|| {
        let parsed = parser::parse(text).expect("a test parses every built-in file");
        let imports = parsed.imports.iter().filter_map(|import| file(&import.path)).cloned().collect();
        Arc::new(link::link(parsed, imports).expect("a test links every built-in file"))
    }))
}

/// A file without declarations.
pub(super) fn empty() -> &'static Arc<Unit> {
    static EMPTY: LazyLock<Arc<Unit>> = LazyLock::new(|| {
        Arc::new(parser::parse("").and_then(|file| link::link(file, Vec::new())).expect("an empty file is valid"))
    });
    &EMPTY
}

#[test]
fn every_built_in_file_is_valid() {
    assert_eq!(FILES.len(), 35);
    for path in FILES.keys() {
        let unit = file(path).unwrap();
        assert!(unit.file.imports.iter().all(|import| FILES.contains_key(&*import.path)), "{path}");
        assert_eq!(super::check::check(&unit.file), Ok(()), "{path}");
    }
}
