//! The licences of everything in the binary: crates, the C code that they bring, and Rust's standard library.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

use crate::{
    architecture::Architecture,
    shell::{Outcome, cargo, output_of, workspace},
    tools::Tools,
};

const INTRODUCTION: &str = "Milena contains the following third-party software. The source code of each crate is on crates.io, under \
                            its name and version.\nThe licence texts follow this list. RUST.html has more notices of Rust's standard \
                            library.\n\n";

/// A file or folder with one of these in its name has licence texts.
const NAMES: [&str; 5] = ["license", "licence", "copying", "copyright", "notice"];
/// Nothing in these folders is compiled into a library.
const NOT_COMPILED: [&str; 7] = [".github", "benches", "contrib", "examples", "programs", "tests", "tools"];

/// A piece of third-party software.
struct Component {
    /// Such as `ring-0.17.14`.
    name: String,
    /// An SPDX expression.
    licence: String,
    dir: PathBuf,
}

/// Writes the folder `licenses` below `parent`, and returns it.
pub(crate) fn collect(parent: &Path) -> Outcome<PathBuf> {
    let rust = Tools::at_default().rust_with_sources()?;
    let library = rust.join("lib/rustlib/src/rust/library");
    let mut components = crates(&workspace(), &["--package=milena"])?;
    components.extend(crates(&library, &["--package=std", "--features=backtrace"])?);
    components.push(Component { name: "rust-std".to_owned(), licence: "MIT OR Apache-2.0".to_owned(), dir: library });
    components.sort_by(|one, other| one.name.cmp(&other.name));
    components.dedup_by(|one, other| one.name == other.name);

    let dir = parent.join("licenses");
    fs::create_dir_all(&dir)?;
    fs::copy(workspace().join("LICENSE"), dir.join("LICENSE"))?;
    fs::copy(rust.join("share/doc/rust/COPYRIGHT-library.html"), dir.join("RUST.html"))?;
    fs::write(dir.join("THIRD-PARTY.txt"), page(&components)?)?;
    Ok(dir)
}

/// The crates from a registry that a package of the workspace in `root` links, on any of the architectures.
fn crates(root: &Path, package: &[&str]) -> Outcome<Vec<Component>> {
    let ask = |arguments: &[&str], platform_option: &str| {
        let mut command = cargo(arguments.iter().copied());
        command.args(Architecture::ALL.map(|architecture| format!("{platform_option}={}", architecture.triple())));
        command.arg(format!("{platform_option}=aarch64-apple-darwin"));
        // The manifest of the standard library uses unstable features.
        command.args(["--locked", "--manifest-path"]).arg(root.join("Cargo.toml")).env("RUSTC_BOOTSTRAP", "1");
        output_of(&mut command).ok_or_else(|| format!("failed: {command:?}"))
    };
    let tree = ["tree", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}"];
    let tree = ask(&[tree.as_slice(), package].concat(), "--target")?;
    let metadata = ask(&["metadata", "--format-version=1", "--all-features"], "--filter-platform")?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().ok_or("cargo metadata names no packages")?;

    // A crate of the workspace has its path in parentheses.
    let linked: BTreeSet<&str> = tree.lines().filter(|line| !line.is_empty() && !line.contains('(')).collect();
    let mut found = Vec::new();
    for line in linked {
        let (name, version) = line.split_once(" v").ok_or_else(|| format!("cargo tree has printed {line}"))?;
        let package = packages.iter().find(|package| package["name"] == name && package["version"] == version);
        let field = |key: &str| package.and_then(|it| it[key].as_str()).ok_or_else(|| format!("{line} has no {key}"));
        let dir = Path::new(field("manifest_path")?).with_file_name("");
        found.push(Component { name: format!("{name}-{version}"), licence: field("license")?.to_owned(), dir });
    }
    Ok(found)
}

/// Lists the components, and then each different text once, below the files that have it.
fn page(components: &[Component]) -> Outcome<String> {
    let mut page = INTRODUCTION.to_owned();
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for Component { name, licence, dir } in components {
        writeln!(page, "{name}: {licence}")?;
        let mut files = files_below(dir)?;
        files.retain(|file| file.strip_prefix(dir).is_ok_and(is_licence));
        for file in &files {
            let text = String::from_utf8_lossy(&fs::read(file)?).trim().to_owned();
            texts.entry(text).or_default().push(format!("{name}/{}", file.strip_prefix(dir)?.display()));
        }
        if files.is_empty() {
            // Other licences need the copyright line of the authors.
            if !["MIT OR Apache-2.0", "Apache-2.0 OR MIT", "MIT/Apache-2.0", "Apache-2.0"].contains(&licence.as_str()) {
                return Err(format!("{name} has no licence file, and does not offer the Apache License").into());
            }
            let text = include_str!("../../../LICENSE").trim().to_owned();
            texts.entry(text).or_default().push(format!("{name}/ (no file; used under the Apache License)"));
        }
    }

    let line = "=".repeat(80);
    for (text, files) in texts {
        writeln!(page, "\n{line}\n{}\n{line}\n\n{text}", files.join("\n"))?;
    }
    Ok(page)
}

fn files_below(dir: &Path) -> Outcome<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if !path.is_dir() {
            files.push(path);
        } else if !NOT_COMPILED.iter().any(|name| path.ends_with(name)) {
            files.extend(files_below(&path)?);
        }
    }
    files.sort();
    Ok(files)
}

/// `file` is relative to the folder of its component.
fn is_licence(file: &Path) -> bool {
    let path = file.to_string_lossy().to_lowercase();
    NAMES.iter().any(|name| path.contains(name)) && file.extension().is_none_or(|it| it != "rs" && it != "toml")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn knows_licence_files_by_their_names() {
        for file in ["LICENSE-MIT", "Apache-LICENSE", "LICENSES/MIT.txt", "zstd/COPYING", "NOTICE.txt", "UNLICENSE"] {
            assert!(is_licence(Path::new(file)), "{file}");
        }
        assert!(!is_licence(Path::new("README.md")) && !is_licence(Path::new("src/user_notice.rs")));
    }

    #[test]
    fn a_crate_without_a_text_must_offer_the_apache_license() {
        let dir = workspace().join("config");
        let page = |licence: &str| page(&[Component { name: "a-1".into(), licence: licence.into(), dir: dir.clone() }]);
        assert!(page("MIT OR Apache-2.0").unwrap().contains("TERMS AND CONDITIONS"));
        assert!(page("MIT").is_err() && page("MIT AND Apache-2.0").is_err());
    }
}
