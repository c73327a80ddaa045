//! Turns a line into a record: headers, key and value (`org.apache.kafka.tools.LineMessageReader`).

use milena_client::{Error, pattern::Pattern, producer::Record, properties::Properties};

const SEPARATORS: [(&str, &str); 4] =
    [("key.separator", "\t"), ("headers.delimiter", "\t"), ("headers.separator", ","), ("headers.key.separator", ":")];

/// Keys whose values must differ.
const DISTINCT: [(&str, &str); 7] = [
    ("headers.delimiter", "headers.separator"),
    ("headers.delimiter", "headers.key.separator"),
    ("headers.separator", "headers.key.separator"),
    ("null.marker", "key.separator"),
    ("null.marker", "headers.separator"),
    ("null.marker", "headers.delimiter"),
    ("null.marker", "headers.key.separator"),
];

pub(super) struct LineReader {
    /// The delimiter after the headers, if lines have headers.
    headers_end: Option<String>,
    /// The separator after the key, if lines have a key.
    key_end: Option<String>,
    between_headers: Pattern,
    header_key_end: String,
    null_marker: Option<String>,
    ignores_errors: bool,
    line_number: u64,
}

impl LineReader {
    pub(super) fn new(mut properties: Properties) -> Result<Self, Error> {
        for (key, default) in SEPARATORS {
            properties.set_default(key, default);
        }
        if let Some((one, other)) = DISTINCT.iter().find(|(one, other)| properties.get(one) == properties.get(other)) {
            return Err(refuse(format!("{one} and {other} may not be equal")));
        }
        let [key_end, headers_end, between_headers, header_key_end] =
            SEPARATORS.map(|(key, _)| properties.text(key, ""));
        Ok(Self {
            headers_end: properties.is_true("parse.headers").then_some(headers_end),
            key_end: properties.is_true("parse.key").then_some(key_end),
            between_headers: Pattern::new(&between_headers)?,
            header_key_end,
            null_marker: properties.get("null.marker").map(str::to_owned),
            ignores_errors: properties.is_true("ignore.error"),
            line_number: 0,
        })
    }

    /// The record of the next line.
    pub(super) fn read(&mut self, line: &str) -> Result<Record, Error> {
        self.line_number += 1;
        let mut rest = line;
        let mut take = |end: Option<&str>, name: &str| match end.map(|end| rest.split_once(end)) {
            Some(Some((part, after))) => {
                rest = after;
                Ok(self.unless_null(part))
            }
            Some(None) if !self.ignores_errors => {
                Err(refuse(format!("No {name} found on line number {}: '{line}'", self.line_number)))
            }
            _ => Ok(None),
        };
        let headers = take(self.headers_end.as_deref(), "headers delimiter")?;
        let key = take(self.key_end.as_deref(), "key separator")?;
        let mut record = Record::new(key.map(Vec::from), self.unless_null(rest).map(Vec::from));
        for pair in headers.into_iter().flat_map(|headers| self.between_headers.split(headers)) {
            record.headers.push(self.header(pair)?);
        }
        Ok(record)
    }

    fn header(&self, pair: &str) -> Result<(String, Option<Vec<u8>>), Error> {
        let number = self.line_number;
        match pair.split_once(&self.header_key_end) {
            Some((key, _)) if self.unless_null(key).is_none() => {
                Err(refuse(format!("Header keys should not be equal to the null marker '{key}' as they can't be null")))
            }
            Some((key, value)) => Ok((key.to_owned(), self.unless_null(value).map(Vec::from))),
            None if self.ignores_errors => Ok((pair.to_owned(), None)),
            None => Err(refuse(format!("No header key separator found in pair '{pair}' on line number {number}"))),
        }
    }

    fn unless_null<'a>(&self, text: &'a str) -> Option<&'a str> {
        (self.null_marker.as_deref() != Some(text)).then_some(text)
    }
}

fn refuse(message: String) -> Error {
    Error::of_class("org.apache.kafka.common.KafkaException", message)
}
