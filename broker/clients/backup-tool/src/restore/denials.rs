//! Keeps a restore from opening a topic before the saved ACLs that deny access to it exist.

use milena_backup::manifest::{Acl, Manifest};
use milena_backup::object::Name;
use milena_backup::settings::acls::TOPIC;
use milena_client::restore::State;
use milena_client::{Client, ResponseError};

use super::Options;
use super::plan::PlannedTopic;
use crate::acls;
use crate::error::Error;
use crate::output::some;

/// The principal, the host and the operation of a DENY.
type Denial<'a> = (&'a str, &'a str, i8);

/// Refuses a restore if the cluster lacks a saved DENY for a topic. Returns a warning if its ACLs are unknown.
pub(super) async fn check(
    options: &Options,
    point: Name,
    manifest: &Manifest,
    topics: &[PlannedTopic],
    client: &mut Client,
) -> Result<Option<String>, Error> {
    if options.acls || options.no_acls {
        return Ok(None);
    }
    let saved = manifest.acls.as_deref().unwrap_or_default();
    let lacking = |present: &[Acl]| {
        let closed = topics.iter().filter(|topic| topic.status.state != State::Finished);
        let lacking = closed.filter(|topic| lacks_denial(saved, &topic.saved_name, present, &topic.new.name));
        some(lacking.map(|topic| &topic.new.name))
    };
    let denied = lacking(&[]);
    if denied.is_empty() {
        return Ok(None);
    }

    let warning = |cause| Ok(Some(format!("Warning: the point has DENY ACLs for {denied}, {cause}.")));
    let names = match acls::describe(client).await {
        Ok(present) => lacking(&present),
        Err(error) if acls::is_disabled(&error) => return warning("but this cluster has no authorizer"),
        Err(error) if error.is(ResponseError::ClusterAuthorizationFailed) => {
            return warning("and you may not check whether this cluster has them");
        }
        Err(error) => return Err(error.into()),
    };
    if names.is_empty() {
        return Ok(None);
    }

    let error = Error::refused(format_args!(
        "The cluster lacks saved DENY ACLs for {names}, so denied users might get access. Nothing was changed. If that \
         is intended, add --no-acls."
    ));
    if options.new_name.is_some() {
        return Err(error.and("Otherwise add these ACLs for the new name first, with milena acls."));
    }
    let with_acls = Options { acls: true, ..options.at_point(point) };
    Err(error
        .line("To create all saved ACLs that the cluster lacks, before the topics open, run:")
        .line(with_acls.command()))
}

/// Whether a saved DENY for a topic has no equal among the `present` ACLs for its `new_name`.
pub(super) fn lacks_denial(saved: &[Acl], topic: &str, present: &[Acl], new_name: &str) -> bool {
    let wanted = denials(saved, topic);
    if wanted.is_empty() {
        return false;
    }
    let found = denials(present, new_name);
    wanted.iter().any(|denial| !found.contains(denial))
}

fn denials<'a>(acls: &'a [Acl], topic: &str) -> Vec<Denial<'a>> {
    let denies = |acl: &&Acl| acl.is_denial() && acl.applies_to(TOPIC, topic);
    acls.iter().filter(denies).map(|acl| (acl.principal.as_str(), acl.host.as_str(), acl.operation)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LITERAL: i8 = 3;
    const PREFIXED: i8 = 4;

    fn deny(name: &str, pattern_type: i8) -> Acl {
        let (principal, host) = ("User:eve".to_owned(), "*".to_owned());
        Acl {
            resource_type: 2,
            resource_name: name.to_owned(),
            pattern_type,
            principal,
            host,
            operation: 3,
            permission_type: 2,
        }
    }

    #[test]
    fn a_denial_must_cover_the_name_in_the_cluster() {
        let allow = Acl { permission_type: 3, ..deny("a", LITERAL) };
        let of_group = Acl { resource_type: 3, ..deny("a", LITERAL) };
        let of_bob = Acl { principal: "User:bob".to_owned(), ..deny("a", LITERAL) };
        for (saved, present, new_name, lacks) in [
            (deny("a", LITERAL), deny("a", LITERAL), "a", false),
            (deny("a", LITERAL), deny("a", LITERAL), "a.old", true),
            (deny("a", LITERAL), deny("a", PREFIXED), "a.old", false),
            (deny("*", LITERAL), of_bob.clone(), "a", true),
            (deny("a", PREFIXED), allow.clone(), "a", true),
            (deny("b", PREFIXED), of_bob.clone(), "a", false),
            (allow, of_bob.clone(), "a", false),
            (of_group, of_bob, "a", false),
        ] {
            let case = format!("{saved:?}, {present:?}, {new_name}");
            assert_eq!(lacks_denial(&[saved], "a", &[present], new_name), lacks, "{case}");
        }
    }
}
