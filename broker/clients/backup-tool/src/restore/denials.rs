//! Keeps a restore from opening a topic before the saved ACLs that deny access to it exist.

use milena_backup::manifest::{Acl, Manifest};
use milena_backup::object::Name;
use milena_backup::settings::acls::TOPIC;
use milena_client::restore::State;
use milena_client::{Client, ResponseError};

use super::plan::PlannedTopic;
use super::{Options, Part};
use crate::acls;
use crate::error::Error;
use crate::output::some;

/// The principal, the host and the operation of a DENY.
type Denial<'a> = (&'a str, &'a str, i8);

/// Refuses a restore if the cluster lacks a saved DENY for a topic. Returns a warning if its ACLs are unknown, or if a
/// topic had ACLs and will have none.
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
    let closed = topics.iter().filter(|topic| topic.status.state != State::Finished);
    let protected: Vec<&PlannedTopic> = closed.filter(|topic| has_acl(saved, &topic.saved_name)).collect();
    if protected.is_empty() {
        return Ok(None);
    }

    let lacking = |present: &[Acl]| {
        let lacking = protected.iter().filter(|topic| lacks_denial(saved, &topic.saved_name, present, &topic.new.name));
        some(lacking.map(|topic| &topic.new.name))
    };
    let denied = lacking(&[]);
    let warning =
        |cause: &str| (!denied.is_empty()).then(|| format!("Warning: the point has DENY ACLs for {denied}, {cause}."));
    let present = match acls::describe(client).await {
        Ok(present) => present,
        Err(error) if acls::is_disabled(&error) => return Ok(warning("but this cluster has no authorizer")),
        Err(error) if error.is(ResponseError::ClusterAuthorizationFailed) => {
            return Ok(warning("and you may not check whether this cluster has them"));
        }
        Err(error) => return Err(error.into()),
    };
    let names = lacking(&present);
    if !names.is_empty() {
        return Err(refusal(&options.at_point(point), &names, topics));
    }

    let open = some(protected.iter().map(|topic| &topic.new.name).filter(|name| !has_acl(&present, name)));
    Ok((!open.is_empty()).then(|| {
        format!(
            "Warning: the saved topics had ACLs, but this cluster has none for {open}. With \
             allow.everyone.if.no.acl.found=true, every user gets access."
        )
    }))
}

/// `options` name the point.
fn refusal(options: &Options, names: &str, topics: &[PlannedTopic]) -> Error {
    let error = Error::refused(format_args!(
        "The cluster lacks saved DENY ACLs for {names}, so denied users might get access. Nothing was changed. If that \
         is intended, add --no-acls."
    ));
    if options.new_name.is_some() {
        return error.and("Otherwise add these ACLs for the new name first, with milena acls.");
    }
    if options.topics.is_empty() {
        return error
            .line("To create all saved ACLs that the cluster lacks, before the topics open, run:")
            .line(Options { acls: true, ..options.clone() }.command());
    }

    // `--acls` would also bring back the revoked ACLs of all other resources.
    let mut first = options.with_only(&[Part::Acls]);
    first.topics.extend(topics.iter().filter(|topic| topic.has_schemas).map(|topic| topic.saved_name.clone()));
    error
        .line("To restore the ACLs of these topics, and then the topics, run:")
        .line(first.command())
        .line(options.command())
}

fn has_acl(acls: &[Acl], topic: &str) -> bool {
    acls.iter().any(|acl| acl.applies_to(TOPIC, topic))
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
