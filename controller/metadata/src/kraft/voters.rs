//! The control record that names the voters of a dynamic quorum (`VotersRecord`, KIP-853).

use milena_protocol::wire::{Reader, WireError, Writer};
use uuid::Uuid;

/// A voter of a dynamic quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Its `node.id`.
    pub id: i32,
    /// The `directory.id` of its metadata log dir.
    pub directory_id: Uuid,
    /// The name, host and port of each listener.
    pub endpoints: Vec<(String, String, u16)>,
}

/// Reads the record after its version.
pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Vec<Voter>, WireError> {
    reader.array(27, |reader| {
        let (id, directory_id) = (reader.int32()?, reader.uuid()?);
        let endpoints = reader.array(5, |reader| {
            let endpoint = (reader.string()?.to_string(), reader.string()?.to_string(), reader.uint16()?);
            reader.skip_tagged_fields().map(|()| endpoint)
        })?;

        let _kraft_versions = (reader.int16()?, reader.int16()?, reader.skip_tagged_fields()?);
        reader.skip_tagged_fields().map(|()| Voter { id, directory_id, endpoints })
    })
}

/// Writes the fields after the record's version. Every voter supports `kraft.version` 0 and 1.
pub fn encode(writer: &mut Writer<'_>, voters: &[Voter]) {
    writer.array(voters, |writer, voter| {
        writer.int32(voter.id);
        writer.uuid(voter.directory_id);
        writer.array(&voter.endpoints, |writer, (listener, host, port)| {
            writer.string(listener);
            writer.string(host);
            writer.uint16(*port);
            writer.no_tagged_fields();
        });

        writer.int16(0);
        writer.int16(1);
        writer.no_tagged_fields();
        writer.no_tagged_fields();
    });
}
