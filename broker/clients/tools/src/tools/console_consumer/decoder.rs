//! Turns keys and values that name a schema into JSON, with the registry of `schema.registry.url`, or by a guess.
//!
//! The consumer blocks during a request to the registry, so no commit or acknowledgement covers a record that is not
//! printed yet.

use std::{thread, time::Duration};

use milena_client::{
    properties::Properties,
    records::Record,
    registry::{Found, Lookup, Registry, URL},
};
use milena_schema::wire;
use milena_utils::text::printable;

use super::formatter::{Origin, escaped};
use crate::shell::{End, Shell};

/// The classes of Confluent's console consumers, without their packages.
const FORMATTERS: [&str; 3] = ["AvroMessageFormatter", "ProtobufMessageFormatter", "JsonSchemaMessageFormatter"];
const CONFLUENT_DESERIALIZERS: &str = "io.confluent.kafka.serializers.";
/// The property that enables guessing the format from the bytes, without a registry.
const GUESS: &str = "guess.formats";
/// How long a record waits for its schema. This is enough to skip an address that accepts no connection.
const WAIT: Duration = Duration::from_secs(10);
/// How long a record waits if the last request got no response.
const WAIT_IN_OUTAGE: Duration = Duration::from_secs(1);

pub(super) struct Decoder {
    registry: Option<Registry>,
    guesses: bool,
    wait: Duration,
    decodes_keys: bool,
    decodes_values: bool,
}

impl Decoder {
    /// Returns `None` if nothing is to be decoded. Removes the Confluent classes that the decoder replaces from `class` and `properties`.
    pub(super) fn new(
        class: &mut Option<&str>,
        properties: &mut Properties,
        shell: &Shell,
    ) -> Result<Option<Self>, End> {
        let confluent = class.take_if(|class| class.rsplit('.').next().is_some_and(|name| FORMATTERS.contains(&name)));
        let mut keys = properties.0.clone();
        if keys.contains_key(URL) {
            shell.resolve(&mut keys)?;
        }
        let (registry, guesses) = (Registry::new(&keys)?, properties.is_true(GUESS));
        if registry.is_none() && !guesses {
            let refusal = |class: &str| End::failed(format!("{class} needs --formatter-property {URL}=URL"));
            return confluent.map_or(Ok(None), |class| Err(refusal(class)));
        }

        properties
            .0
            .retain(|key, value| !(key.ends_with(".deserializer") && value.starts_with(CONFLUENT_DESERIALIZERS)));
        let is_unset = |key: &str| properties.get(key).is_none_or(str::is_empty);
        let prints_values = properties.get("print.value").is_none() || properties.is_true("print.value");
        Ok(Some(Self {
            registry,
            guesses,
            wait: WAIT,
            decodes_keys: properties.is_true("print.key") && is_unset("key.deserializer"),
            decodes_values: prints_values && is_unset("value.deserializer"),
        }))
    }

    /// The texts that replace the key and the value. Bytes that cannot be decoded cause a warning, and are escaped.
    pub(super) fn texts(&mut self, origin: Origin<'_>, record: &Record<'_>, shell: &mut Shell) -> [Option<Vec<u8>>; 2] {
        let parts = [
            ("key", record.key.filter(|_| self.decodes_keys), wire::KEY_HEADER),
            ("value", record.value.filter(|_| self.decodes_values), wire::VALUE_HEADER),
        ];
        parts.map(|(part, bytes, header)| {
            let bytes = bytes?;
            let header = record.headers().filter(|it| it.key == header.as_bytes()).last().and_then(|it| it.value);
            let (is_key, guesses) = (part == "key", self.guesses);
            let guess = || guesses.then(|| guessed(bytes, header, is_key)).flatten();
            let Some(((id, payload), registry)) = wire::split(bytes, header).zip(self.registry.clone()) else {
                return guess();
            };
            Some(self.decode(&registry, &Lookup::new(id, origin.topic, is_key), &payload).unwrap_or_else(|reason| {
                let location = format!("offset {} of {}-{}", record.offset, origin.topic, origin.partition);
                shell.complain(printable(&format!(
                    "WARN Cannot decode the {part} at {location} with schema {id}: {reason}"
                )));
                guess().unwrap_or_else(|| all_escaped(bytes))
            }))
        })
    }

    fn decode(&mut self, registry: &Registry, lookup: &Lookup, payload: &[u8]) -> Result<Vec<u8>, String> {
        let found = match registry.cached(lookup) {
            Some(found) => found,
            // A thread that runs a runtime cannot wait for a future.
            None => thread::scope(|scope| scope.spawn(|| self.fetch(registry, lookup)).join())
                .map_err(|_| "the lookup failed".to_owned())??,
        };
        let schema = found.map_err(|error| error.to_string())?;
        Ok(schema.decode(payload).map_err(|error| error.0)?.to_string().into_bytes())
    }

    /// Queries the registry. A late response still reaches the cache, and serves later records.
    fn fetch(&mut self, registry: &Registry, lookup: &Lookup) -> Result<Found, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let found = runtime.block_on(registry.schema_within(lookup, self.wait));
        runtime.shutdown_background();
        self.wait = if found.as_ref().is_err_and(|error| error.status.is_none()) { WAIT_IN_OUTAGE } else { WAIT };
        Ok(found)
    }
}

/// The schema id with a guess of the payload's content, or a key as an integer or a UUID. `None` for other bytes.
fn guessed(bytes: &[u8], header: Option<&[u8]>, is_key: bool) -> Option<Vec<u8>> {
    let Some((id, payload)) = wire::split(bytes, header).filter(|_| wire::has_likely_id(bytes, header)) else {
        return wire::plain_key(bytes).filter(|_| is_key).map(|(_, text)| text.into_bytes());
    };
    let content =
        wire::guess(&payload).map_or_else(|| all_escaped(&payload), |(_, json)| json.to_string().into_bytes());
    Some([format!("schema {id}: ").into_bytes(), content].concat())
}

fn all_escaped(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().flat_map(|byte| escaped(*byte)).collect()
}

#[cfg(test)]
mod tests {
    use milena_schema::wire::SchemaId;

    use super::*;

    const AVRO: &str = "io.confluent.kafka.formatter.AvroMessageFormatter";

    /// Returns the remaining class, and whether keys and values are decoded. No request is sent.
    fn check(mut class: Option<&'static str>, pairs: &[&str]) -> (Option<&'static str>, Option<(bool, bool)>) {
        let mut properties = Properties::default();
        properties.set_pairs(pairs.iter().copied());
        let decoder = Decoder::new(&mut class, &mut properties, &Shell::without_files()).unwrap();
        (class, decoder.map(|it| (it.decodes_keys, it.decodes_values)))
    }

    #[test]
    fn only_printed_parts_without_a_deserializer_are_decoded() {
        let url = "schema.registry.url=http://registry.invalid";
        let long = "key.deserializer=org.apache.kafka.common.serialization.LongDeserializer";
        let avro = "value.deserializer=io.confluent.kafka.serializers.KafkaAvroDeserializer";
        assert_eq!(check(Some("a.B"), &["print.key=true"]), (Some("a.B"), None));
        assert_eq!(check(Some(AVRO), &[url]), (None, Some((false, true))));
        assert_eq!(check(None, &[url, "print.key=true", "print.value=false"]), (None, Some((true, false))));
        assert_eq!(check(None, &[url, "print.key=true", long, avro]), (None, Some((false, true))));
    }

    #[test]
    fn a_silent_registry_shortens_the_next_wait() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut properties = Properties::default();
        properties.0.insert(URL.to_owned(), format!("http://{}", silent.local_addr().unwrap()));
        let mut decoder = Decoder::new(&mut None, &mut properties, &Shell::without_files()).unwrap().unwrap();
        decoder.wait = Duration::from_millis(10);

        let registry = decoder.registry.clone().unwrap();
        let reason = decoder.decode(&registry, &Lookup::new(SchemaId::Id(1), "t", false), b"").unwrap_err();
        assert_eq!((reason.as_str(), decoder.wait), ("the registry did not respond in time", WAIT_IN_OUTAGE));
    }

    #[test]
    fn a_guess_needs_no_registry() {
        assert_eq!(check(None, &["guess.formats=true"]), (None, Some((false, true))));
        let shown = |bytes: &[u8], is_key| guessed(bytes, None, is_key).map(|text| String::from_utf8(text).unwrap());
        assert_eq!(shown(b"\0\0\0\0\x07{ }\n", false).as_deref(), Some("schema 7: {}"));
        assert_eq!(shown(b"\0\0\0\0\x07\0\x08\x96\x01", false).as_deref(), Some(r#"schema 7: {"1":150}"#));
        assert_eq!(shown(b"\0\0\0\0\x07\xff", true).as_deref(), Some(r"schema 7: \xFF"));
        assert_eq!(shown(&(1_i64 << 32).to_be_bytes(), true).as_deref(), Some("4294967296"));
        assert_eq!((shown(&7_i32.to_be_bytes(), false), shown(b"four", true)), (None, None));
    }

    #[test]
    fn a_formatter_of_confluent_needs_a_url() {
        let refusal = Decoder::new(&mut Some(AVRO), &mut Properties::default(), &Shell::without_files()).err().unwrap();
        assert!(refusal.stderr.contains(URL), "{refusal:?}");
    }
}
