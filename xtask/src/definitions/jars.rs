//! The message JSON inside Kafka's jars.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// Name and text of every JSON file in a jar that lies in a `message` or `metadata` folder.
pub(super) fn message_files(jar: &Path) -> Result<Vec<(String, String)>, Box<dyn Error>> {
    let file = File::open(jar).map_err(|error| format!("{}: {error}: run `cargo xtask tools` first", jar.display()))?;
    let mut archive = zip::ZipArchive::new(file)?;
    let mut files = Vec::new();
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index)?;
        let name = entry.name()?.into_owned();
        let is_json = Path::new(&name).extension().is_some_and(|extension| extension == "json");
        if is_json && (name.contains("message/") || name.contains("metadata/")) {
            let mut text = String::new();
            entry.read_to_string(&mut text)?;
            files.push((name, text));
        }
    }
    Ok(files)
}
