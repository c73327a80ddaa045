//! Every link between the pages leads to a file, and to a heading in it.

use std::fs;
use std::path::Path;

use super::{files, in_workspace};

const PAGES_AT_THE_ROOT: [&str; 4] = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];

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
    for page in files(&in_workspace("docs"), "md").into_iter().chain(PAGES_AT_THE_ROOT.map(in_workspace)) {
        let text: String = prose(&page).split('`').step_by(2).collect();
        for (link, _) in text.split("](").skip(1).filter_map(|rest| rest.split_once(')')) {
            if !link.contains("://") && !leads_somewhere(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
