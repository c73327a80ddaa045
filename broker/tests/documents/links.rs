//! Every link between the pages leads to a file, and to a heading in it. So does every page that a message, an alert, the
//! chart, a script or a comment names. The site has every page.

use std::fs;
use std::path::{Path, PathBuf};

use super::{files, in_workspace};

const PAGES_AT_THE_ROOT: [&str; 4] = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];

/// The files that name pages in messages and comments: folders, and the extensions in them.
const SOURCES: [(&str, &[&str]); 9] = [
    (".github", &["yml"]),
    ("broker", &["rs", "txt", "sh"]),
    ("compat-tests", &["rs", "sh"]),
    ("config", &["properties"]),
    ("controller", &["rs"]),
    ("docker", &["yaml", "tpl", "txt", "sh"]),
    ("docs/monitoring", &["yml", "json"]),
    ("protocol", &["rs"]),
    ("xtask", &["rs", "txt"]),
];

/// Further files that name pages.
const SINGLE_SOURCES: [&str; 4] = ["Cargo.toml", "compat-tests/kafka-diff/reasons", "deny.toml", "docker/Dockerfile"];

/// The manual, the pages at the root, and the READMEs of `broker` and its groups of crates.
fn pages() -> Vec<PathBuf> {
    let broker = in_workspace("broker");
    let entries = fs::read_dir(&broker).expect("a folder of this workspace");
    let groups = entries.map(|entry| entry.expect("a readable entry").path().join("README.md"));

    let mut pages = files(&in_workspace("docs"), "md");
    pages.extend(PAGES_AT_THE_ROOT.map(in_workspace));
    pages.extend([broker.join("README.md"), in_workspace("controller/README.md")]);
    pages.extend(groups.filter(|readme| readme.exists()));
    pages
}

/// The text of a page outside its blocks of code.
fn prose(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("a page is text");
    text.split("```").step_by(2).collect()
}

/// The name by which GitHub links to a heading.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    heading.chars().filter(|char| char.is_alphanumeric() || ['-', '_'].contains(char)).collect()
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has_heading = || prose(&target).lines().any(|line| line.starts_with('#') && anchor(line) == heading);
    target.exists() && (heading.is_empty() || has_heading())
}

#[test]
fn no_link_is_broken() {
    let mut broken = Vec::new();
    for page in pages() {
        let text: String = prose(&page).split('`').step_by(2).collect();
        for (link, _) in text.split("](").skip(1).filter_map(|rest| rest.split_once(')')) {
            if !link.contains("://") && !leads_somewhere(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_summary_lists_every_page() {
    let docs = in_workspace("docs");
    let summary = fs::read_to_string(docs.join("SUMMARY.md")).unwrap();
    let mut missing = files(&docs, "md");
    missing.retain(|page| {
        let name = page.strip_prefix(&docs).unwrap();
        name != Path::new("SUMMARY.md") && !summary.contains(&format!("]({})", name.display()))
    });
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:#?}");
}

/// Joins the lines of a source file, so that a string or a comment reads as one line.
fn unwrapped(source: &str) -> String {
    let mut text = String::new();
    for line in source.lines().map(|line| line.trim_start_matches([' ', '/', '!', '#'])) {
        if let Some(continued) = line.strip_suffix('\\') {
            text.push_str(continued);
        } else {
            text.push_str(line);
            text.push(' ');
        }
    }
    text.replace("\\\"", "\"")
}

/// The pages that a source file names by their path, as links below `docs`.
///
/// A link has an anchor if the path has one, or if a heading in quotes and the word "in" stand before the path.
fn named_pages(source: &str) -> Vec<String> {
    let text = unwrapped(source);
    let ends_link = |char: char| !char.is_ascii_alphanumeric() && !"-_./#".contains(char);
    let mut links = Vec::new();
    for (at, folder) in text.match_indices("docs/") {
        let link = text[at + folder.len()..].split(ends_link).next().unwrap_or_default().trim_end_matches('.');
        let page = link.split('#').next().unwrap_or_default();
        if Path::new(page).extension().is_some_and(|extension| extension == "md") {
            let heading = text[..at].strip_suffix("\" in ").and_then(|before| before.rsplit('"').next());
            links.push(heading.map_or_else(|| link.to_owned(), |heading| format!("{page}#{}", anchor(heading))));
        }
    }
    links
}

#[test]
fn every_page_and_heading_that_the_sources_name_exists() {
    let mut sources = Vec::from(SINGLE_SOURCES.map(in_workspace));
    for (folder, extensions) in SOURCES {
        sources.extend(extensions.iter().flat_map(|extension| files(&in_workspace(folder), extension)));
    }
    // The examples in this file name pages that do not exist.
    sources.retain(|file| !file.ends_with("documents/links.rs"));

    let index = in_workspace("docs/README.md");
    let mut missing = Vec::new();
    for file in sources {
        let mut links = named_pages(&String::from_utf8_lossy(&fs::read(&file).unwrap()));
        links.retain(|link| !leads_somewhere(&index, link));
        missing.extend(links.iter().map(|link| format!("{}: {link}", file.display())));
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn a_source_names_a_heading_by_its_anchor_or_in_quotes() {
    let source = r#"
        // See docs/internals/a.md, and the folder docs/guides.
        warn!("Check the disk (docs/b.md#a-failed-disk). Then see \"Lost \
               ids\" in docs/c.md.");"#;
    assert_eq!(named_pages(source), ["internals/a.md", "b.md#a-failed-disk", "c.md#lost-ids"]);
}
