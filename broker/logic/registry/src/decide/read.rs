//! Lists, and schemas by id, GUID and version.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use milena_schema::{Format, Json};

use super::Call;
use crate::definition::{Definition, Digest, digest_text};
use crate::members::{number, object, set};
use crate::record::Version;
use crate::request::{IdPart, Read, Route};
use crate::response::Response;
use crate::subject::{self, ANY_CONTEXT};

impl<'a> Call<'a> {
    pub(super) fn contexts(&self) -> Result<Response, Response> {
        let names: BTreeSet<&str> = self.image.contexts().into_iter().map(subject::name_of_context).collect();
        let prefix = self.request.parameter("contextPrefix").unwrap_or_default();
        self.page(names.into_iter().filter(|name| name.starts_with(prefix)), Json::from)
    }

    pub(super) fn subjects(&self) -> Result<Response, Response> {
        let mut subjects: Vec<&str> = self.with_prefix().map(Version::subject).collect();
        subjects.dedup();
        if self.request.has("deletedOnly") {
            subjects.retain(|subject| self.newest(subject, false).next().is_none());
        }
        self.page(subjects.into_iter().filter(|subject| self.may_see(subject)), Json::from)
    }

    pub(super) fn schemas(&self) -> Result<Response, Response> {
        let mut versions: Vec<&Version> = self.with_prefix().collect();
        if self.request.has("latestOnly") {
            versions.reverse();
            versions.dedup_by_key(|version| &version.key.0);
            versions.reverse();
        }
        let visible = versions.into_iter().filter(|version| self.may_see(version.subject()));
        self.page(visible, |version| description(version, &version.definition))
    }

    pub(super) fn version_numbers(&self, subject: &str) -> Result<Response, Response> {
        let is_listed = self.filter_of_deleted();
        let mut versions = self.image.versions(subject).filter(|version| is_listed(version)).peekable();
        versions.peek().ok_or_else(|| Response::no_subject(subject))?;
        self.page(versions, |version| number(version.number()))
    }

    pub(super) fn referrers(&self, version: &Version) -> Result<Response, Response> {
        let referrers = self.image.referrers(&version.key).filter(|referrer| !referrer.is_deleted);
        self.page(referrers.map(|referrer| referrer.id).collect::<BTreeSet<_>>().into_iter(), number)
    }

    /// The newest version that has all the properties of the query.
    pub(super) fn with_metadata(&self, subject: &str) -> Result<&'a Version, Response> {
        let mut versions = self.newest(subject, self.request.has("deleted")).peekable();
        versions.peek().ok_or_else(|| Response::no_subject(subject))?;
        let has_all = |version: &&Version| {
            let mut wanted = self.request.parameters("key").zip(self.request.parameters("value"));
            wanted.all(|(key, value)| version.definition.contract.property(key).as_deref() == Some(value))
        };
        versions.find(has_all).ok_or_else(Response::no_schema)
    }

    pub(super) fn by_id(&self, id: i32, part: IdPart) -> Result<Response, Response> {
        let subject = self.qualified(self.request.parameter("subject").unwrap_or_default());
        let own = self.with_id(&subject, id);
        let context = own.map_or(subject::context(&subject), Version::context);
        let named = self.image.named(context, id);
        let named = named.ok_or_else(|| Response::error(404, 40403, format!("Schema {id} not found")))?;

        let uses = || {
            let is_listed = self.filter_of_deleted();
            self.image.uses(context, id).filter(move |version| is_listed(version) && self.may_see(version.subject()))
        };
        let subjects = || uses().map(Version::subject).collect::<BTreeSet<_>>().into_iter();
        Ok(match part {
            IdPart::Text => Response::ok(self.shown(named)?.text),
            IdPart::Subjects => self.page(subjects(), Json::from)?,
            IdPart::Versions => {
                let subject_versions: BTreeSet<_> = uses().map(|version| &version.key).collect();
                self.page(subject_versions.into_iter(), |(subject, version)| {
                    object([("subject", subject.as_str().into()), ("version", number(*version))])
                })?
            }
            IdPart::Whole => {
                let mut body = self.without_subject(named)?;
                if let Some(own) = own.filter(|own| self.may_see(own.subject())) {
                    set(&mut body, "subject", Some(own.subject().into()));
                    set(&mut body, "version", Some(number(own.number())));
                }
                if self.request.parameter("subject").is_some() {
                    set(&mut body, "id", Some(number(id)));
                }
                if self.request.has("fetchMaxId") {
                    set(&mut body, "maxId", Some(number(self.image.highest_id(context))));
                }
                if self.request.has("includeSubjects") {
                    set(&mut body, "subjects", Some(Json::Array(subjects().map(Json::from).collect())));
                }
                Response::ok(body)
            }
        })
    }

    pub(super) fn by_guid(&self, guid: Digest) -> Result<Response, Response> {
        if let Some(conflicting) = self.image.guid_conflict(guid) {
            let [one, other] = conflicting
                .map(|it| format!("the id {} of the context {}", it.id, subject::name_of_context(it.context())));
            let message = format!(
                "Two different schemas have this GUID: {one}, and {other}. Permanently delete the schema that you do \
                 not want."
            );
            return Err(Response::error(409, 40901, message));
        }
        let version = self.image.with_guid(guid).next().ok_or_else(Response::no_schema)?;
        self.without_subject(version).map(Response::ok)
    }

    pub(super) fn ids_of_guid(&self, guid: Digest) -> Result<Response, Response> {
        let ids: BTreeSet<_> = self.image.with_guid(guid).map(|version| (version.context(), version.id)).collect();
        ids.first().ok_or_else(Response::no_schema)?;
        self.page(ids.into_iter(), |(context, id)| {
            object([("context", subject::name_of_context(context).into()), ("id", number(id))])
        })
    }

    pub(super) fn describe(&self, version: &Version) -> Result<Json, Response> {
        Ok(description(version, &self.shown(version)?))
    }

    /// The schema in the form that the query asks for.
    pub(super) fn shown(&self, version: &Version) -> Result<Definition, Response> {
        let mut definition = version.definition.clone();
        if self.wants_serialized() && definition.format() == Some(Format::Protobuf) {
            let schema = self.image.parsed(version).map_err(Response::invalid_schema)?;
            definition.text = schema.serialized().map_or(definition.text, Into::into);
        }
        // A GUID does not tell the client in which context the references are.
        if self.request.parameter("referenceFormat") == Some("qualified")
            || matches!(self.request.route, Route::Guid(_))
        {
            for link in &mut definition.references {
                link.subject = link.target(version.subject()).0;
            }
        }
        Ok(definition)
    }

    /// Whether to respond with a Protobuf descriptor. A client that sends a descriptor caches the response, and later
    /// reads it as a descriptor.
    fn wants_serialized(&self) -> bool {
        match (self.request.parameter("format"), &self.request.route) {
            (None, Route::Register(_, submitted) | Route::Read(_, Read::LookUp(submitted))) => {
                submitted.definition.is_serialized()
            }
            (format, _) => format == Some("serialized"),
        }
    }

    fn without_subject(&self, version: &Version) -> Result<Json, Response> {
        Ok(object([("guid", digest_text(version.guid))].into_iter().chain(self.shown(version)?.members())))
    }

    /// The version of `subject` that has this id.
    /// A consumer does not know the producer's context, so a subject without a context is searched in all contexts.
    fn with_id(&self, subject: &str, id: i32) -> Option<&'a Version> {
        let find = |subject: &str| self.newest(subject, true).find(|version| version.id == id);
        if subject::is_context(subject) {
            return None;
        }
        let subject = self.resolve_alias(subject).ok()?;
        let is_plain = subject::context(&subject).is_empty() && self.request.context.is_none();
        let mut others = self.image.contexts().into_iter().filter(|_| is_plain);
        find(&subject).or_else(|| others.find_map(|context| find(&format!("{context}{subject}"))))
    }

    fn qualified(&self, name: &str) -> String {
        subject::qualified(name, self.request.context.as_deref().unwrap_or_default())
    }

    fn with_prefix(&self) -> impl Iterator<Item = &'a Version> {
        let all = if self.request.context.is_some() { "" } else { ANY_CONTEXT };
        let prefix = self.qualified(self.request.parameter("subjectPrefix").unwrap_or(all));
        let is_listed = self.filter_of_deleted();
        self.image.all().filter(move |version| is_listed(version) && subject::has_prefix(version.subject(), &prefix))
    }

    fn filter_of_deleted(&self) -> fn(&Version) -> bool {
        match (self.request.has("deletedOnly"), self.request.has("deleted")) {
            (true, _) => |version| version.is_deleted,
            (false, true) => |_| true,
            (false, false) => |version| !version.is_deleted,
        }
    }

    /// The items that `offset` and `limit` select, as a list.
    fn page<T>(&self, items: impl Iterator<Item = T>, to_json: impl Fn(T) -> Json) -> Result<Response, Response> {
        let count = |name| self.request.parameter(name).and_then(|count| count.parse::<usize>().ok());
        let limit = count("limit").filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let mut body = "[".to_owned();
        for (index, item) in items.skip(count("offset").unwrap_or(0)).take(limit).enumerate() {
            _ = write!(body, "{}{}", if index == 0 { "" } else { "," }, to_json(item));
            if body.len() > self.settings.list_bytes_max {
                let message = format!(
                    "The list is too large after {index} items. Use the offset and limit parameters to request it in \
                     pages."
                );
                return Err(Response::unprocessable(message));
            }
        }
        Ok(Response { status: 200, body: body + "]" })
    }
}

fn description(version: &Version, definition: &Definition) -> Json {
    let head = [
        ("subject", version.subject().into()),
        ("version", number(version.number())),
        ("id", number(version.id)),
        ("guid", digest_text(version.guid)),
    ];
    let deleted = version.is_deleted.then_some(("deleted", Json::Bool(true)));
    object(head.into_iter().chain(definition.members()).chain(deleted))
}
