//! The permissions that a request needs. They are those of the subject's topic.
//!
//! Clients choose the subjects of references themselves, so these subjects belong to no topic. Every authenticated user
//! may therefore read a *shared* version, find it by its text, and refer to it. Its text is not secret: every such user
//! may read it by its id.

use milena_schema::Format;

use super::Call;
use crate::record::Version;
use crate::request::{Read, Route, SubmittedSchema, VersionSelector};
use crate::response::Response;
use crate::subject;

/// A permission that the caller must have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// Describe on this topic.
    Describe(String),
    /// Write on this topic.
    Write(String),
    /// AlterConfigs on this topic.
    AlterConfigs(String),
    /// AlterConfigs on the cluster.
    AlterCluster,
}

impl<'a> Call<'a> {
    /// Checks the permissions that the route needs. An import and some modes also need [`Need::AlterCluster`].
    pub(super) fn authorize(&self) -> Result<(), Response> {
        let topic = |subject: &str| subject::topic(subject).to_owned();
        let need = match &self.request.route {
            Route::Register(subject, _) => Need::Write(topic(subject)),
            Route::GetSetting(_, scope) if subject::is_context(scope) => return Ok(()),
            Route::Read(subject, _) | Route::GetSetting(_, subject) => Need::Describe(topic(subject)),
            Route::PutSetting(_, scope, _) | Route::DeleteSetting(_, scope) if subject::is_context(scope) => {
                Need::AlterCluster
            }
            Route::Delete(subject, _) | Route::PutSetting(_, subject, _) | Route::DeleteSetting(_, subject) => {
                Need::AlterConfigs(topic(subject))
            }
            Route::DeleteContext(_) | Route::SkipIds(_) => Need::AlterCluster,
            Route::Root
            | Route::Types
            | Route::Contexts
            | Route::Schemas
            | Route::Subjects
            | Route::Id(..)
            | Route::Guid(_)
            | Route::IdsOfGuid(_) => return Ok(()),
        };
        self.require(&need)?;
        if let Route::Register(subject, submitted)
        | Route::Read(subject, Read::LookUp(submitted) | Read::Compatibility(_, submitted)) = &self.request.route
        {
            return self.authorize_references(subject, submitted);
        }
        Ok(())
    }

    pub(super) fn require(&self, need: &Need) -> Result<(), Response> {
        (self.settings.authorize)(need)
    }

    /// The response to a request that only finds a shared version. It needs no permission on the subject.
    pub(super) fn respond_if_shared(&self) -> Option<Response> {
        let (Route::Read(subject, _) | Route::Register(subject, _)) = &self.request.route else { return None };
        if !self.image.versions(subject).any(|version| self.is_shared(version))
            || self.resolve_alias(subject).ok()? != *subject
        {
            return None;
        }
        let is_open = |submitted: &SubmittedSchema| {
            self.closed_references(subject, submitted).all(|target| self.may_see(&target))
        };
        let version = match &self.request.route {
            Route::Read(_, Read::Version(which) | Read::Text(which)) => {
                self.version(subject, *which, self.request.has("deleted")).ok()
            }
            Route::Read(_, Read::LookUp(submitted)) if is_open(submitted) => self.look_up(subject, submitted).ok(),
            Route::Register(_, submitted) if is_open(submitted) => {
                self.known(&self.searched_schema(subject, submitted).ok()?, submitted)
            }
            _ => None,
        };
        let version = version.filter(|version| self.is_shared(version))?;
        Some(match &self.request.route {
            Route::Read(_, Read::Text(_)) => Response::ok(self.shown(version).ok()?.text),
            _ => Response::ok(self.describe(version).ok()?),
        })
    }

    /// Whether a schema refers to the version, or a Protobuf serializer has named its subject after an import.
    fn is_shared(&self, version: &Version) -> bool {
        let is_import =
            version.definition.format() == Some(Format::Protobuf) && version.subject().strip_suffix(".proto").is_some();
        is_import || self.image.referrers(&version.key).next().is_some()
    }

    fn authorize_references(&self, subject: &str, submitted: &SubmittedSchema) -> Result<(), Response> {
        let mut targets = self.closed_references(subject, submitted);
        targets.try_for_each(|target| self.require(&Need::Describe(subject::topic(&target).to_owned())))
    }

    /// The subjects of the referenced versions that are not shared.
    fn closed_references<'b>(
        &'b self,
        subject: &'b str,
        submitted: &'b SubmittedSchema,
    ) -> impl Iterator<Item = String> + use<'a, 'b> {
        let targets = submitted.definition.references.iter().map(|link| link.target(subject));
        targets.filter_map(|(target, number)| {
            let which = if number == -1 { VersionSelector::Latest } else { VersionSelector::Number(number) };
            (!self.version(&target, which, true).is_ok_and(|version| self.is_shared(version))).then_some(target)
        })
    }
}
