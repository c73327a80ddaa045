//! Names of subjects. `:.name:subject` lies in the context `.name`, which has its own ids and settings.
//!
//! Here a context is written as the prefix of its subjects, `:.name:`, and the default context as the empty string.

/// The context whose settings apply to all contexts.
pub(crate) const GLOBAL: &str = ":.__GLOBAL:";
/// At the start of a subject prefix, matches every context.
pub(crate) const ANY_CONTEXT: &str = ":*:";
const NAME_BYTES_MAX: usize = 4096;

/// A subject and the number of a version.
pub(crate) type SubjectVersion = (String, i32);

/// The context and the rest.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    subject.split_at(end.map_or(0, |end| end + 3))
}

pub(crate) fn context(subject: &str) -> &str {
    split(subject).0
}

/// Whether the name stands for a whole context.
pub(crate) fn is_context(name: &str) -> bool {
    split(name).1.is_empty()
}

/// The context that the API calls `.name` or `name`.
pub(crate) fn context_named(name: &str) -> String {
    let name = name.trim_matches(':');
    qualified(&format!(":.{}:", name.strip_prefix('.').unwrap_or(name)), "")
}

/// The reverse of [`context_named`].
pub(crate) fn name_of_context(context: &str) -> &str {
    if context.is_empty() { "." } else { context.trim_matches(':') }
}

/// The full name of a subject that is named inside `context`.
pub(crate) fn qualified(name: &str, context: &str) -> String {
    match split(name) {
        ("", ":.") => String::new(),
        ("", _) if name.starts_with(":.") => format!("{name}:"),
        ("", _) if !name.starts_with(ANY_CONTEXT) => format!("{context}{name}"),
        (":.:", rest) => rest.to_owned(),
        _ => name.to_owned(),
    }
}

/// Whether `subject` is `scope`, or lies in it.
pub(crate) fn is_in(subject: &str, scope: &str) -> bool {
    subject == scope || context(subject) == scope || scope == GLOBAL
}

pub(crate) fn has_prefix(subject: &str, prefix: &str) -> bool {
    match prefix.strip_prefix(ANY_CONTEXT) {
        Some(prefix) => split(subject).1.starts_with(prefix),
        None => context(subject) == context(prefix) && subject.starts_with(prefix),
    }
}

/// Whether a record may be written for this subject or context.
pub(crate) fn is_valid(name: &str) -> bool {
    let is_reserved = name.starts_with(ANY_CONTEXT) || ["__GLOBAL", "__EMPTY"].contains(&split(name).1);
    name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control) && !is_reserved && qualified(name, "") == name
}

/// The topic whose ACLs apply. The name keeps the context, so that an ACL for one context grants nothing in another.
pub(crate) fn topic(subject: &str) -> &str {
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(subject)
}
