//! PLAIN (RFC 4616): `[authorization id] NUL user NUL password`. Source: `PlainSaslServer`.

use std::collections::BTreeMap;

use crate::mechanism::{Identity, MechanismError, check_authorization_id};
use crate::secret::Secret;

/// The client's only message.
pub(crate) fn message(user: &str, password: &Secret) -> String {
    format!("\0{user}\0{}", password.expose())
}

/// Checks it against the passwords of all users.
pub(crate) fn check(users: &BTreeMap<String, Secret>, message: &[u8]) -> Result<Identity, MechanismError> {
    let message = String::from_utf8_lossy(message);
    let parts: Vec<&str> = message.splitn(4, '\0').collect();
    let [authorization_id, user, password] = parts[..] else {
        return Err(MechanismError::Told(format!(
            "Invalid SASL/PLAIN response: expected 3 tokens, got {}",
            parts.len()
        )));
    };
    if user.is_empty() {
        return Err(MechanismError::failed("username not specified"));
    }
    if password.is_empty() {
        return Err(MechanismError::failed("password not specified"));
    }
    // An unknown user takes as long as a known one. The empty password was refused above.
    if !users.get(user).unwrap_or(&Secret::default()).matches(password.as_bytes()) {
        return Err(MechanismError::failed("Invalid username or password"));
    }
    check_authorization_id(authorization_id, user)?;
    Ok(Identity::user(user))
}
