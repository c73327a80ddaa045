//! Builds and reads JSON objects.

use milena_schema::Json;

/// An object without the members that are null.
pub(crate) fn object<'a>(members: impl IntoIterator<Item = (&'a str, Json)>) -> Json {
    let members = members.into_iter().filter(|(_, value)| *value != Json::Null);
    Json::Object(members.map(|(name, value)| (name.to_owned(), value)).collect())
}

pub(crate) fn number(number: i32) -> Json {
    i64::from(number).into()
}

/// A member that is there and is not null.
pub(crate) fn member<'a>(object: &'a Json, name: &str) -> Option<&'a Json> {
    object.get(name).filter(|value| **value != Json::Null)
}

/// Sets a member of an object, or removes it.
pub(crate) fn set(object: &mut Json, name: &str, value: Option<Json>) {
    let Json::Object(members) = object else { return };
    match (members.iter().position(|(known, _)| known == name), value) {
        (Some(index), Some(value)) => members[index].1 = value,
        (Some(index), None) => drop(members.remove(index)),
        (None, Some(value)) => members.push((name.to_owned(), value)),
        (None, None) => {}
    }
}
