//! Decides the response to a request, and the records that it needs.

mod compatibility;
mod delete;
mod read;
mod register;
mod rights;
mod search;
mod settings;

use milena_schema::Json;

use crate::image::Image;
use crate::level::Level;
use crate::members::{number, object};
use crate::record::{Record, Version};
use crate::request::{Read, Request, Route, VersionSelector};
use crate::response::Response;
use crate::subject;
pub use rights::Need;

/// The inputs of a response, besides the image.
pub struct Settings<'a> {
    /// The compatibility level that applies if no CONFIG record sets one.
    pub compatibility: Level,
    /// Why the registry is read-only, if it is. A request that needs a record is refused with this reason.
    pub read_only: Option<String>,
    /// When a mirror of the topic was stopped by force. Its source may have given out ids that the topic lacks.
    pub forced_stop_ms: Option<i64>,
    /// Whether the caller may describe a topic. Lists leave out the subjects of other topics.
    pub may_describe: &'a dyn Fn(&str) -> bool,
    /// Fails unless the caller has the given permission.
    pub authorize: &'a dyn Fn(&Need) -> Result<(), Response>,
    /// Maximum size of a list in a response.
    pub list_bytes_max: usize,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The caller must send the response only after the records are committed.
    pub response: Response,
    /// Keys and values. They must be appended as one batch, at the log end that the image has reached.
    pub records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// A response body with its records, or an error response.
type Decision = Result<(Json, Vec<Record>), Response>;

impl Image {
    /// Decides the response to an authenticated caller's request.
    pub fn respond(&self, request: &Request, settings: &Settings<'_>, now_ms: i64) -> Outcome {
        let call = Call { image: self, request, settings, now_ms };
        let outcome = call.outcome().unwrap_or_else(|response| Outcome { response, records: Vec::new() });
        self.trim_cache();
        outcome
    }
}

/// One request with the state that it reads.
struct Call<'a> {
    image: &'a Image,
    request: &'a Request,
    settings: &'a Settings<'a>,
    now_ms: i64,
}

impl<'a> Call<'a> {
    fn outcome(&self) -> Result<Outcome, Response> {
        if let Some(response) = self.respond_if_shared() {
            return Ok(Outcome { response, records: Vec::new() });
        }
        self.authorize()?;
        let response = match &self.request.route {
            Route::Root => Response::ok("{}"),
            Route::Types => Response::ok(r#"["JSON","PROTOBUF","AVRO"]"#),
            Route::Contexts => self.contexts()?,
            Route::Schemas => self.schemas()?,
            Route::Subjects => self.subjects()?,
            Route::Id(id, part) => self.by_id(*id, *part)?,
            Route::Guid(guid) => self.by_guid(*guid)?,
            Route::IdsOfGuid(guid) => self.ids_of_guid(*guid)?,
            Route::Read(subject, read) => self.of_subject(&self.resolve_alias(subject)?, read)?,
            Route::GetSetting(kind, scope) => Response::ok(self.get_setting(*kind, scope)?),
            Route::Register(subject, submitted) => {
                return self.write(self.enforce_memory_limit(self.register(subject, submitted)));
            }
            Route::Delete(subject, None) => return self.write(self.delete_subject(subject)),
            Route::Delete(subject, Some(which)) => return self.write(self.delete_version(subject, *which)),
            Route::DeleteContext(context) => return self.write(self.delete_context(context)),
            // An operator must be able to set the global mode of a full registry.
            Route::PutSetting(kind, scope, body) if scope.is_empty() => {
                return self.write(self.put_setting(*kind, scope, body));
            }
            Route::PutSetting(kind, scope, body) => {
                return self.write(self.enforce_memory_limit(self.put_setting(*kind, scope, body)));
            }
            Route::SkipIds(given) => {
                let (highest, records) =
                    self.image.skip_lost_ids(*given, self.now_ms).map_err(Response::unprocessable)?;
                return self.write(Ok((object([("highestId", number(highest))]), records)));
            }
            Route::DeleteSetting(kind, scope) => return self.write(self.delete_setting(*kind, scope)),
        };
        Ok(Outcome { response, records: Vec::new() })
    }

    fn of_subject(&self, subject: &str, read: &Read) -> Result<Response, Response> {
        let version = |which: &VersionSelector| self.version(subject, *which, self.request.has("deleted"));
        Ok(match read {
            Read::Versions => self.version_numbers(subject)?,
            Read::Version(which) => Response::ok(self.describe(version(which)?)?),
            Read::Text(which) => Response::ok(self.shown(version(which)?)?.text),
            Read::Referrers(which) => self.referrers(self.version(subject, *which, true)?)?,
            Read::WithMetadata => Response::ok(self.describe(self.with_metadata(subject)?)?),
            Read::LookUp(submitted) => Response::ok(self.describe(self.look_up(subject, submitted)?)?),
            Read::Compatibility(which, submitted) => Response::ok(self.test_compatibility(subject, *which, submitted)?),
        })
    }

    /// Refuses records that do not fit into the memory budget.
    fn enforce_memory_limit(&self, decision: Decision) -> Decision {
        let (body, records) = decision?;
        if self.image.has_memory_for(&records) {
            return Ok((body, records));
        }
        let (stored, limit) = self.image.stored_bytes();
        Err(Response::not_permitted(format!(
            "The registry is full: its schemas and settings use {stored} of {limit} bytes. Delete schemas permanently, \
             or give the broker more memory."
        )))
    }

    fn write(&self, decision: Decision) -> Result<Outcome, Response> {
        let (body, mut records) = decision?;
        if !records.is_empty() {
            if let Some(reason) = &self.settings.read_only {
                return Err(Response::not_permitted(format!("The registry is in read-only mode: {reason}")));
            }
            records.splice(..0, self.image.missing_reservations(self.now_ms));
        }
        let response =
            if body == Json::Null { Response { status: 204, body: String::new() } } else { Response::ok(body) };
        Ok(Outcome { response, records })
    }

    /// The versions of a subject, the newest first.
    fn newest(&self, subject: &str, with_deleted: bool) -> impl Iterator<Item = &'a Version> + use<'a> {
        self.image.versions(subject).rev().filter(move |version| with_deleted || !version.is_deleted)
    }

    fn version(&self, subject: &str, which: VersionSelector, with_deleted: bool) -> Result<&'a Version, Response> {
        let latest = self.newest(subject, with_deleted).next().ok_or_else(|| Response::no_subject(subject))?;
        match which {
            VersionSelector::Latest => Ok(self.newest(subject, false).next().unwrap_or(latest)),
            VersionSelector::Number(number) => {
                let version = self.image.version(&(subject.to_owned(), number));
                version
                    .filter(|version| with_deleted || !version.is_deleted)
                    .ok_or_else(|| Response::no_version(number))
            }
        }
    }

    fn may_see(&self, subject: &str) -> bool {
        (self.settings.may_describe)(subject::topic(subject))
    }
}
