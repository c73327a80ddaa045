//! The manual as a site, built by mdBook in `target/site`.
//!
//! The pages are written for the repository, so they link to folders, to source files, and out of `docs/`.
//! mdBook cannot follow such links. It gets a copy of the pages and of all they link to, with the links rewritten.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

use crate::{
    shell::{Outcome, empty_dir, output_of, say, workspace},
    tools::{Tool, Tools},
};

const SUMMARY: &str = "docs/SUMMARY.md";
/// mdBook makes no page of `SUMMARY.md`, so the site has a copy under this name.
const CONTENTS: &str = "contents.md";
/// mdBook reads these files, but no page links to them.
const SETTINGS: [&str; 2] = ["docs/book.toml", "docs/site.css"];

/// Builds the site. Fails if mdBook warns, or if a link is broken.
pub(crate) fn build() -> Outcome {
    let tools = Tools::install(&[Tool::Mdbook])?;
    let copy = empty_dir(workspace().join("target/site-source"))?;
    let site = empty_dir(workspace().join("target/site"))?;
    copy_manual(&copy)?;

    let mut mdbook = Command::new(tools.dir().join("mdbook/bin/mdbook"));
    let output = mdbook.arg("build").arg(&copy).arg("--dest-dir").arg(&site).env("MDBOOK_LOG", "warn").output()?;
    if !output.status.success() || !output.stderr.is_empty() {
        return Err(format!("mdBook reports:\n{}", String::from_utf8_lossy(&output.stderr)).into());
    }

    let broken = broken_links(&read_site(&site)?);
    if !broken.is_empty() {
        return Err(format!("the site has broken links:\n{}", broken.join("\n")).into());
    }
    say(&format!("the site is in {}", site.display()));
    Ok(())
}

fn copy_manual(copy: &Path) -> Outcome {
    let root = workspace();
    let read = |path: &str| fs::read(root.join(path)).map_err(|error| format!("{path}: {error}"));
    let summary = String::from_utf8(read(SUMMARY)?)?;
    let mut pages: BTreeSet<String> = between(&summary, "](", ')').filter_map(|link| resolve(SUMMARY, link)).collect();
    pages.insert(SUMMARY.to_owned());

    let mut files = BTreeMap::new();
    let mut linked = BTreeSet::from(SETTINGS.map(str::to_owned));
    for page in &pages {
        let place = place_in_site(page, &pages);
        let up = "../".repeat(place.matches('/').count());
        let text = rewrite_links(&String::from_utf8(read(page)?)?, |link| {
            let target = resolve(page, link).filter(|path| root.join(path).exists())?;
            let rewritten = format!("{up}{}", place_in_site(&target, &pages));
            linked.insert(target);
            Some(rewritten)
        });
        if page == SUMMARY {
            files.insert("SUMMARY.md".to_owned(), format!("{text}\n---\n\n[All pages]({CONTENTS})\n").into_bytes());
        }
        files.insert(place, text.into_bytes());
    }

    for path in &linked {
        let content = if root.join(path).is_dir() { list_files(path)? } else { read(path)? };
        files.entry(place_in_site(path, &pages)).or_insert(content);
    }

    for (place, content) in files {
        let file = copy.join(place);
        fs::create_dir_all(file.parent().unwrap_or(copy))?;
        fs::write(file, content)?;
    }
    Ok(())
}

/// The site shows a folder without a README as the list of its files.
fn list_files(folder: &str) -> Outcome<Vec<u8>> {
    let list = output_of(Command::new("git").args(["ls-files", folder]).current_dir(workspace()));
    Ok(list.ok_or("git cannot list the files of the repository")?.into_bytes())
}

/// Where a file or folder of the repository is in mdBook's copy.
fn place_in_site(path: &str, pages: &BTreeSet<String>) -> String {
    let path = pages.get(&format!("{path}/README.md")).map_or(path, String::as_str);
    let in_docs = path.strip_prefix("docs/");
    let place = in_docs.map_or_else(|| format!("repository/{path}"), str::to_owned);
    if path == SUMMARY {
        CONTENTS.to_owned()
    } else if pages.contains(path) {
        place.replace("README.md", "index.md")
    } else if in_docs.is_some_and(|name| name.contains('.')) {
        place
    } else {
        // Without this ending, a browser would download the file instead of showing it.
        format!("{place}.txt")
    }
}

/// The path that a link in `page` leads to. `None` for a URL, an empty link, and a link that leaves the root.
fn resolve(page: &str, link: &str) -> Option<String> {
    if link.is_empty() || link.contains(':') {
        return None;
    }
    let mut names: Vec<&str> = page.split('/').collect();
    names.pop();
    for name in link.split('/').filter(|name| !matches!(*name, "" | ".")) {
        if name == ".." {
            names.pop()?;
        } else {
            names.push(name);
        }
    }
    Some(names.join("/"))
}

/// Replaces the path of each Markdown link for which `change` returns one. Anchors stay.
fn rewrite_links(text: &str, mut change: impl FnMut(&str) -> Option<String>) -> String {
    let mut pieces = text.split("](");
    let mut rewritten = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (path, rest) = piece.split_at(piece.find([')', '#']).unwrap_or(0));
        rewritten.push_str("](");
        rewritten.push_str(change(path).as_deref().unwrap_or(path));
        rewritten.push_str(rest);
    }
    rewritten
}

fn between<'a>(text: &'a str, start: &'static str, end: char) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).filter_map(move |rest| rest.split(end).next())
}

/// The path of every file of the site, with its text if it is HTML.
fn read_site(site: &Path) -> Outcome<BTreeMap<String, String>> {
    let paths = output_of(Command::new("find").arg(site).args(["-type", "f", "-printf", r"%P\n"]));
    let paths = paths.ok_or("find cannot list the files of the site")?;
    let mut files = BTreeMap::new();
    for path in paths.lines() {
        let file = site.join(path);
        let is_html = file.extension().is_some_and(|extension| extension == "html");
        files.insert(path.to_owned(), if is_html { fs::read_to_string(file)? } else { String::new() });
    }
    Ok(files)
}

/// The relative links that lead to no file, or to no anchor in it.
fn broken_links(files: &BTreeMap<String, String>) -> Vec<String> {
    let mut broken = Vec::new();
    for (page, html) in files {
        for link in between(html, " href=\"", '"').chain(between(html, " src=\"", '"')) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { Some(html) } else { resolve(page, path).and_then(|it| files.get(&it)) };
            let is_found = target.is_some_and(|text| anchor.is_empty() || text.contains(&format!(" id=\"{anchor}\"")));
            if !is_found && !path.contains(':') {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_folders_and_source_files_have_a_place() {
        let pages = BTreeSet::from(["docs/tls.md", "docs/guides/README.md", "broker/README.md"].map(str::to_owned));
        for (path, place) in [
            ("docs/tls.md", "tls.md"),
            ("docs/guides/README.md", "guides/index.md"),
            ("docs/SUMMARY.md", "contents.md"),
            ("docs/console.png", "console.png"),
            ("broker", "repository/broker/index.md"),
            ("protocol", "repository/protocol.txt"),
            ("docker/chart/values.yaml", "repository/docker/chart/values.yaml.txt"),
        ] {
            assert_eq!(place_in_site(path, &pages), place);
        }
    }

    #[test]
    fn only_the_paths_of_relative_links_are_rewritten() {
        let text = "[a](../../README.md#run) [b](./compose/) [c](#top) [d](https://example.org) [e](../../../x)";
        assert_eq!(
            rewrite_links(text, |link| resolve("docs/guides/README.md", link)),
            "[a](README.md#run) [b](docs/guides/compose) [c](#top) [d](https://example.org) [e](../../../x)"
        );
    }

    #[test]
    fn a_missing_file_or_anchor_is_a_broken_link() {
        let links = r##"<a href="../b.html#yes"><a href="../b.html#no"><a href="#own" id="own">
                        <a href="https://example.org"><img src="c.png">"##;
        let files = [("guides/a.html", links), ("b.html", r#"<h2 id="yes">"#)];
        let files = BTreeMap::from(files.map(|(path, html)| (path.to_owned(), html.to_owned())));
        assert_eq!(broken_links(&files), ["guides/a.html: ../b.html#no", "guides/a.html: c.png"]);
    }
}
