//! Finds the listeners that accept the default password of bitnami's image, for the doctor.

use milena_metadata::MetadataImage;
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use parking_lot::Mutex;

use super::Sasl;

/// The password that the image uses when no variable sets one.
pub const DEFAULT_PASSWORD: &str = "bitnami";
const DEFAULT_USERS: [&str; 2] = ["user", "controller_user"];
/// How many other SCRAM users are tried. Each takes some milliseconds.
const OTHER_USERS_MAX: usize = 8;

/// The SCRAM credentials of the last search, and whether each has the default password.
#[derive(Debug, Default)]
pub(super) struct CheckedCredentials(Mutex<Vec<(ScramCredential, bool)>>);

impl Sasl {
    /// The names of the listeners on which a user has the default password.
    pub(crate) fn with_default_password(&self, image: &MetadataImage) -> Vec<String> {
        let open = self.checked.mechanisms_with_default_password(image);
        let listeners = self.servers.iter().filter(|(_, server)| {
            server.has_plain_password(DEFAULT_PASSWORD) || server.mechanisms().any(|name| open.contains(&name))
        });
        listeners.map(|(name, _)| name.clone()).collect()
    }
}

impl CheckedCredentials {
    fn mechanisms_with_default_password(&self, image: &MetadataImage) -> Vec<&'static str> {
        let mut checked = self.0.lock();
        let (before, mut open) = (std::mem::take(&mut *checked), Vec::new());
        for user in image.scram.users().take(OTHER_USERS_MAX).chain(DEFAULT_USERS) {
            for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
                let Some(credential) = image.scram.get(user, mechanism) else { continue };
                let known = before.iter().chain(&*checked).find(|(other, _)| other == credential);
                let is_open = known.map_or_else(|| has_default_password(mechanism, credential), |(_, it)| *it);
                checked.push((credential.clone(), is_open));
                open.extend(is_open.then(|| mechanism.name()));
            }
        }
        open
    }
}

fn has_default_password(mechanism: ScramMechanism, credential: &ScramCredential) -> bool {
    let ScramCredential { salt, iterations, .. } = credential;
    let salted = mechanism.salted_password(DEFAULT_PASSWORD.as_bytes(), salt, *iterations);
    ScramCredential::new(mechanism, salt, &salted, *iterations) == *credential
}
