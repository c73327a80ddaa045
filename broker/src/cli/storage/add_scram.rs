//! `--add-scram 'SCRAM-SHA-256=[name=alice,password=secret]'`: users that a cluster has from its first start.
//!
//! The messages are those of `ScramParser`, without the parts that may repeat a password.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use milena_metadata::record::{Record, UserScramCredentialRecord};
use milena_metadata::scram::{ITERATIONS, ScramCredential, ScramMechanism};

/// The record that one argument stands for.
pub(super) fn parse(argument: &str) -> Result<Record, String> {
    let (name, list) = argument.trim().split_once('=').ok_or("Failed to find equals sign in SCRAM argument")?;
    let mechanism =
        ScramMechanism::from_name(name).ok_or_else(|| format!("The add-scram mechanism {name} is not supported."))?;
    let mut parts = parts(list)?;
    let user = parts.remove("name").ok_or("You must supply 'name' to add-scram")?;
    let decode = |what, text| BASE64_STANDARD.decode(text).map_err(|_| format!("Failed to decode given {what}"));
    let given_salt = parts.remove("salt").map(|salt| decode("salt", salt)).transpose()?;
    let salt = given_salt.clone().unwrap_or_else(|| milena_sasl::random_text().into_bytes());
    let iterations = parts.remove("iterations").map_or(Ok(*ITERATIONS.start()), |text| iterations(text, mechanism))?;
    let salted = match (parts.remove("password"), parts.remove("saltedpassword")) {
        (Some(password), _) => mechanism.salted_password(password.as_bytes(), &salt, iterations),
        (None, Some(salted)) if given_salt.is_some() => decode("saltedPassword", salted)?,
        (None, Some(_)) => return Err("You must supply 'salt' with 'saltedpassword' to add-scram".to_owned()),
        (None, None) => return Err("You must supply one of 'password' or 'saltedpassword' to add-scram".to_owned()),
    };
    if !parts.is_empty() {
        return Err(format!("Unknown SCRAM configurations: {}", parts.into_keys().collect::<Vec<_>>().join(", ")));
    }
    let credential = ScramCredential::new(mechanism, &salt, &salted, iterations);
    Ok(Record::UserScramCredential(UserScramCredentialRecord { name: user.into(), mechanism, credential }))
}

fn parts(list: &str) -> Result<BTreeMap<&str, &str>, &'static str> {
    let list = list.strip_prefix('[').ok_or("Expected configuration string to start with [")?;
    let list = list.strip_suffix(']').ok_or("Expected configuration string to end with ]")?;
    let parts = list.trim_end_matches(',').split(',').map(|part| {
        let (key, value) = part.split_once('=').ok_or("No equals sign found in SCRAM component")?;
        Ok((key, value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value)))
    });
    parts.collect()
}

fn iterations(text: &str, mechanism: ScramMechanism) -> Result<i32, String> {
    let (relation, bound) = match text.parse().map_err(|_| format!("Failed to parse iterations count: {text}"))? {
        count if ITERATIONS.contains(&count) => return Ok(count),
        count if count < *ITERATIONS.start() => (">=", ITERATIONS.start()),
        _ => ("<=", ITERATIONS.end()),
    };
    let mechanism = mechanism.name().replace('-', "_");
    Err(format!("The 'iterations' value must be {relation} {bound} for add-scram using {mechanism}"))
}
