//! The pages under `docs/` say what the code says. With `UPDATE_DOCS=1`, the tests write the generated pages.

mod configuration;
mod links;
mod log_lines;

use std::fs;
use std::path::{Path, PathBuf};

/// A path from the root of the repository.
fn in_workspace(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// All files below `folder` that have this extension.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder of this workspace") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|own| own == extension) {
            found.push(path);
        }
    }
    found
}

/// Compares a page with the text that the code generates.
fn check_generated(name: &str, page: &str) {
    let path = in_workspace(name);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page).expect("the page is writable");
    }

    let written = fs::read_to_string(&path).unwrap_or_default();
    let difference = written.lines().zip(page.lines()).find(|(written, generated)| written != generated);
    assert!(
        written == page,
        "{name} is outdated: run UPDATE_DOCS=1 cargo test -p milena --test house documents\n{difference:#?}"
    );
}

/// 485 commits after 0.6.0 reported that version. The changelog gets a release's commit only in a later commit.
#[test]
fn only_a_release_has_a_version_without_dev() {
    let changelog = fs::read_to_string(in_workspace("CHANGELOG.md")).unwrap();
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## ")).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    match version.strip_suffix("-dev") {
        Some(next) => assert!(!changelog.contains(&format!("\n## {next} (")), "{next} is released: raise the version"),
        None => assert!(
            newest.starts_with(&format!("{version} (")) && !newest.contains("commit"),
            "this is not the commit of release {version}: set the next version, with -dev"
        ),
    }
}

#[test]
fn the_compatibility_page_says_what_is_served() {
    check_generated("docs/compatibility.md", &milena::handlers::compatibility_page());
}

#[test]
fn the_configuration_reference_says_what_the_tables_say() {
    check_generated("docs/configuration-reference.md", &configuration::page());
}
