//! The AWS credentials of this process, for other services than S3: those of the environment, or else those of its role.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_jvm::JvmOptions;
use object_store::aws::AwsCredential;

use super::StoreError;
use super::bucket::run;
use super::s3::{S3, S3Config};

/// Finds credentials in the same way as an S3 store that may use a role. It renews the credentials of a role before
/// they expire.
#[derive(Debug)]
pub struct AwsChain(S3);

impl AwsChain {
    /// Takes the `AWS_*` variables. It sends no request.
    ///
    /// # Errors
    /// The variables or the JVM options cannot be used.
    pub fn new(environment: BTreeMap<String, String>, jvm: JvmOptions) -> Result<Self, StoreError> {
        // `object_store` offers its providers only as a part of a client. No request goes to this bucket.
        let bucket = "unused".to_owned();
        S3::open(&S3Config { bucket, may_use_role: true, environment, jvm, ..S3Config::default() }).map(Self)
    }

    /// Returns credentials that are valid now. It blocks while it fetches them.
    ///
    /// # Errors
    /// The process has no credentials, or their service does not respond.
    pub fn current(&self) -> Result<Arc<AwsCredential>, StoreError> {
        run(self.0.client.credentials().get_credential())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::environment;

    #[test]
    fn the_key_of_the_environment_comes_first() {
        let variables = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("AWS_SESSION_TOKEN", "t")];
        let key = AwsChain::new(environment(&variables), JvmOptions::default()).unwrap().current().unwrap();
        assert_eq!((&*key.key_id, &*key.secret_key, key.token.as_deref()), ("id", "secret", Some("t")));
    }
}
