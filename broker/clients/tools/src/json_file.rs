//! JSON files that list partitions or topics. An error names the file and the location in it.

use milena_client::TopicPartition;
use serde_json::{Deserializer, Value};

use crate::shell::End;

/// The first JSON value of a file.
pub(crate) struct JsonFile {
    path: String,
    json: Value,
}

/// An entry of a list in the file.
pub(crate) struct Entry<'a> {
    json: &'a Value,
    location: String,
}

impl JsonFile {
    pub(crate) fn read(path: &str) -> Result<Self, End> {
        let bytes = std::fs::read(path).map_err(|error| End::failed(format!("{path}: {error}")))?;
        Self::parse(path, &String::from_utf8_lossy(&bytes))
    }

    /// Ignores text after the first value, as the Java library Jackson does.
    pub(crate) fn parse(path: &str, text: &str) -> Result<Self, End> {
        let invalid = |reason| End::failed(format!("The input string is not a valid JSON: {path}: {reason}"));
        match Deserializer::from_str(text.trim_start_matches('\u{feff}')).into_iter::<Value>().next() {
            Some(Ok(json)) if json.is_object() => Ok(Self { path: path.to_owned(), json }),
            Some(Err(error)) => Err(invalid(error.to_string())),
            _ => Err(invalid("the file must begin with {".to_owned())),
        }
    }

    /// Kafka's message, with the name of the file.
    pub(crate) fn error(&self, message: &str) -> End {
        End::failed(format!("{message} in {}", self.path))
    }

    pub(crate) fn check_version(&self) -> Result<(), End> {
        let unknown = self.json.get("version").filter(|version| **version != 1);
        unknown.map_or(Ok(()), |version| Err(self.error(&format!("Not supported version field value {version}"))))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.json.get(name).is_some()
    }

    /// The entries of a list. A missing list has none.
    pub(crate) fn entries(&self, name: &str) -> Result<Vec<Entry<'_>>, End> {
        let list = match &self.json[name] {
            Value::Array(list) => &list[..],
            Value::Null => &[],
            _ => return Err(self.error(&format!("\"{name}\" must be a list"))),
        };
        let entry = |(json, number)| Entry { json, location: format!("{}: entry {number} of \"{name}\"", self.path) };
        Ok(list.iter().zip(1_usize..).map(entry).collect())
    }

    /// The entries of the list `partitions`, each with its partition.
    pub(crate) fn partitions(&self) -> Result<Vec<(TopicPartition, Entry<'_>)>, End> {
        let entries = self.entries("partitions")?.into_iter();
        entries
            .map(|entry| Ok((TopicPartition::new(entry.topic()?, entry.field("partition", "a number", int)?), entry)))
            .collect()
    }
}

impl<'a> Entry<'a> {
    pub(crate) fn topic(&self) -> Result<&'a str, End> {
        self.field("topic", "a string", Value::as_str)
    }

    /// The value of a field. `read` gets null for a missing one, and returns `None` for a value that is not `expected`.
    pub(crate) fn field<T>(&self, name: &str, expected: &str, read: fn(&'a Value) -> Option<T>) -> Result<T, End> {
        let Self { json, location } = self;
        read(&json[name]).ok_or_else(|| End::failed(format!("{location} needs {expected} as \"{name}\": {json}")))
    }
}

fn int(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_file_the_place_and_the_topic() {
        let error = |text| JsonFile::parse("a.json", text).and_then(|file| file.partitions().map(drop)).unwrap_err();
        assert_eq!(
            error("{\"partitions\":\n[1,]}").stderr,
            "The input string is not a valid JSON: a.json: trailing comma at line 2 column 4"
        );
        assert_eq!(
            error(r#"{"partitions":[{"topic":"a","partition":0},{"topic":"b"}]}"#).stderr,
            r#"a.json: entry 2 of "partitions" needs a number as "partition": {"topic":"b"}"#
        );
    }
}
