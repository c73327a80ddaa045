//! Pages under `docs/` must say what the code says.

use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn the_compatibility_page_says_what_is_served() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/compatibility.md");
    let page = milena::handlers::compatibility_page();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let written = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(written, page, "run UPDATE_DOCS=1 cargo test -p milena --test documents");
}

/// The fixed parts of the log lines in the first column of the tables: `…` stands for what varies.
fn explained_lines(page: &str) -> Vec<&str> {
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let lines = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    lines.flat_map(|line| line.split('…')).map(|part| part.trim_matches([' ', ':', ';', '.', ','])).collect()
}

/// All code below `folder` without its tests, each string on one line.
fn code(folder: PathBuf) -> String {
    let mut code = String::new();
    for entry in fs::read_dir(folder).expect("a folder of this workspace") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            code += &self::code(path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).expect("a source file is text");
            let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let mut pieces = text.split("\\\n");
            code += pieces.next().unwrap_or_default();
            pieces.for_each(|piece| code += piece.trim_start());
        }
    }
    code
}

#[test]
fn the_operations_page_explains_log_lines_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = fs::read_to_string(root.join("docs/log-lines.md")).unwrap();
    let folders = ["broker/src", "broker/storage/src", "broker/coordinator/src", "broker/net/src", "controller/src"];
    let code: String = folders.map(|folder| code(root.join(folder))).concat();
    let explained = explained_lines(&page);
    assert!(explained.len() > 50, "the tables are where this test looks: {explained:?}");
    let unknown: Vec<&str> = explained.into_iter().filter(|part| !code.contains(part)).collect();
    assert!(unknown.is_empty(), "no log line has these words any more: {unknown:#?}");
}
