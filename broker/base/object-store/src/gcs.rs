//! A store in a bucket of Google Cloud Storage, through its XML API.
//!
//! The credentials are chosen here, so `object_store` reads no file in the home directory and contacts no metadata
//! service. The key of a service account signs its own tokens, and needs no token service.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use milena_jvm::JvmOptions;
use object_store::gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorage, GoogleCloudStorageBuilder};
use object_store::path::Path;
use object_store::{CredentialProvider, ObjectStore, ObjectStoreExt as _, StaticCredentialProvider};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use ureq::http::Request;

use super::bucket::{Bucket, explained, is_plain, of_credentials, plain_url, remove_each, run, variable};
use super::http::{Http, retries};
use super::tokens::{Tokens, access_token, read_secret};
use super::{Failure, StoreError};

const ENDPOINT: &str = "https://storage.googleapis.com";
const METADATA_HOST: &str = "metadata.google.internal";

/// A bucket, and how to reach it.
#[derive(Clone)]
pub struct GcsConfig {
    /// The bucket's name.
    pub bucket: String,
    /// The URL of a server other than Google's public one.
    pub endpoint: Option<String>,
    /// The source of the broker's credentials.
    pub credentials: GcsCredentials,
    /// The `GOOGLE_*` and `GCE_*` variables of the process.
    pub environment: BTreeMap<String, String>,
    /// The options that name the truststore and the proxy.
    pub jvm: JvmOptions,
}

/// Where the credentials for Google are.
#[derive(Clone)]
pub enum GcsCredentials {
    /// There are none, which suits only an emulator.
    Anonymous,
    /// The key of a service account, or an object with an `access_token`.
    Json(String),
    /// A file with such JSON. It may change.
    File(PathBuf),
    /// The file that `GOOGLE_APPLICATION_CREDENTIALS` names, or else the metadata service.
    OfEnvironment,
}

impl fmt::Debug for GcsConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("GcsConfig").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

impl GcsConfig {
    fn provider(&self) -> Result<GcpCredentialProvider, StoreError> {
        match (&self.credentials, variable(&self.environment, "GOOGLE_APPLICATION_CREDENTIALS")) {
            (GcsCredentials::Anonymous, _) => Ok(fixed("")),
            (GcsCredentials::Json(text), _) => provider_of(text),
            (GcsCredentials::File(path), _) => KeyFile::provider(path.clone()),
            (GcsCredentials::OfEnvironment, Some(path)) => KeyFile::provider(path.into()),
            (GcsCredentials::OfEnvironment, None) => self.metadata_service(),
        }
    }

    /// On GKE, it gives the token of the pod's identity.
    fn metadata_service(&self) -> Result<GcpCredentialProvider, StoreError> {
        let host = variable(&self.environment, "GCE_METADATA_HOST").unwrap_or(METADATA_HOST);
        let url = plain_url(&format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token"));
        let request = url.and_then(|url| Request::get(url).header("metadata-flavor", "Google").body(()).ok());
        let request =
            request.ok_or_else(|| Failure::Other.because("GCE_METADATA_HOST must be a host, or host:port"))?;
        let http = Http::to(request.uri(), &self.jvm)?;
        Ok(Arc::new(Tokens::new(http, request, Box::new(|| Ok(String::new())), |bearer| GcpCredential { bearer })))
    }
}

pub(super) struct Gcs(GoogleCloudStorage);

impl fmt::Debug for Gcs {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Gcs")
    }
}

impl Gcs {
    pub(super) fn open(config: &GcsConfig) -> Result<Self, StoreError> {
        let endpoint = config.endpoint.as_deref().unwrap_or(ENDPOINT).trim_end_matches('/');
        let url = plain_url(endpoint).filter(|_| is_plain(&config.bucket)).ok_or_else(|| {
            Failure::Other.because(
                "rsm.config.storage.gcs.endpoint.url must begin with http:// or https://, and form a valid URL with \
                 rsm.config.storage.gcs.bucket.name",
            )
        })?;
        let builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(&config.bucket)
            .with_base_url(endpoint)
            .with_credentials(config.provider()?)
            .with_retry(retries())
            .with_http_connector(Http::to(&url, &config.jvm)?);
        builder.build().map(Self).map_err(|error| explained(&error))
    }
}

impl Bucket for Gcs {
    fn client(&self) -> &dyn ObjectStore {
        &self.0
    }

    fn remove(&self, names: &[String]) -> Result<(), StoreError> {
        remove_each(names, |name| run(async { self.0.delete(&Path::parse(name)?).await }))
    }
}

/// Reads its file before each request, so that a new key or token applies at once.
struct KeyFile {
    path: PathBuf,
    /// The last content, and its provider.
    last: Mutex<(String, GcpCredentialProvider)>,
}

impl KeyFile {
    fn provider(path: PathBuf) -> Result<GcpCredentialProvider, StoreError> {
        let text = read_secret(&path)?;
        let provider = provider_of(&text)?;
        Ok(Arc::new(Self { path, last: Mutex::new((text, provider)) }))
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("KeyFile")
    }
}

impl CredentialProvider for KeyFile {
    type Credential = GcpCredential;

    fn get_credential<'this: 'call, 'call>(&'this self) -> BoxFuture<'call, object_store::Result<Arc<GcpCredential>>> {
        Box::pin(async move {
            let mut last = self.last.lock().await;
            let text = read_secret(&self.path).map_err(of_credentials)?;
            if text != last.0 {
                let provider = provider_of(&text).map_err(of_credentials)?;
                *last = (text, provider);
            }
            last.1.get_credential().await
        })
    }
}

fn provider_of(text: &str) -> Result<GcpCredentialProvider, StoreError> {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    if json["universe_domain"].as_str().is_some_and(|domain| domain != "googleapis.com") {
        return Err(Failure::Denied.because("the credentials for Google must have the universe_domain googleapis.com"));
    }
    let provider = match json["type"].as_str() {
        None => access_token(&json).map(fixed),
        Some("service_account") => service_account(&json),
        Some(_) => None,
    };
    provider.ok_or_else(|| {
        Failure::Denied.because(
            "the credentials for Google must be JSON that contains either a valid key of the type service_account or \
             an access_token",
        )
    })
}

fn fixed(token: &str) -> GcpCredentialProvider {
    Arc::new(StaticCredentialProvider::new(GcpCredential { bearer: token.to_owned() }))
}

/// The library gives out its signer only as part of a client. That client sends no request.
fn service_account(json: &Value) -> Option<GcpCredentialProvider> {
    // Other fields could make the library drop the authentication.
    let key = json!({
        "client_email": json["client_email"],
        "private_key": json["private_key"],
        "private_key_id": json["private_key_id"],
    });
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name("unused").with_service_account_key(key.to_string());
    Some(Arc::clone(builder.with_http_connector(Http::new(None, None)).build().ok()?.credentials()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::Backend as _;
    use crate::mock::{Mock, environment};

    const RSA_KEY: &str = include_str!("../../tls/testdata/v1.pem");

    fn open(store: &Mock, credentials: GcsCredentials, variables: &[(&str, &str)]) -> Result<Gcs, StoreError> {
        Gcs::open(&GcsConfig {
            bucket: "bucket".to_owned(),
            endpoint: Some(store.url() + "/"),
            credentials,
            environment: environment(variables),
            jvm: JvmOptions::default(),
        })
    }

    fn token(token: &str) -> String {
        json!({"access_token": token}).to_string()
    }

    fn with_token(store: &Mock) -> Gcs {
        open(store, GcsCredentials::Json(token("hidden")), &[]).unwrap()
    }

    fn with_metadata(store: &Mock, metadata: &Mock) -> Gcs {
        let host = format!("127.0.0.1:{}", metadata.port);
        open(store, GcsCredentials::OfEnvironment, &[("GCE_METADATA_HOST", &host)]).unwrap()
    }

    #[test]
    fn objects_are_written_read_and_listed_over_pages() {
        let page = |name: &str, rest: &str| {
            format!(
                "<ListBucketResult><Contents><Key>a/{name}</Key><Size>1</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>{rest}</ListBucketResult>"
            )
        };
        let pages = [page("b", "<NextContinuationToken>next</NextContinuationToken>"), page("c/d", "")];
        let server = Mock::start(&[(200, ""), (200, "bytes and more"), (200, &pages[0]), (200, &pages[1])]);
        let (store, mut names) = (with_token(&server), Vec::new());

        store.put("a/b", "bytes".into()).unwrap();
        assert_eq!(store.get("a/b", 5).unwrap(), "bytes");
        let mut visit = |name: &str, _| {
            names.push(name.to_owned());
            true
        };
        store.list("a/", &mut visit).unwrap();
        assert_eq!(names, ["b", "c/d"]);
        server.check(&[
            &["PUT /bucket/a%2Fb ", "authorization: Bearer hidden", "\n\nbytes"],
            &["GET /bucket/a%2Fb "],
            &["GET /bucket?list-type=2&prefix=a%2F "],
            &["continuation-token=next"],
        ]);
    }

    #[test]
    fn errors_have_their_kind_and_no_secret() {
        for (status, code, kind) in [
            (401, "AuthenticationRequired", Failure::Denied),
            (403, "AccessDenied", Failure::Denied),
            (404, "NoSuchBucket", Failure::NoBucket),
            (404, "NoSuchKey", Failure::NotFound),
        ] {
            let body = format!("<Error><Code>{code}</Code><Details>hidden</Details></Error>");
            let error = with_token(&Mock::start(&[(status, &body)])).get("a", 8).unwrap_err();
            assert_eq!(error.kind, kind, "{error}");
            assert!(error.message.contains(code) && !error.message.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_removal_continues_after_missing_and_refused_objects() {
        let server = Mock::start(&[(404, "<Code>NoSuchKey</Code>"), (403, ""), (204, "")]);
        let outcome = with_token(&server).delete(&["a", "b", "c"].map(str::to_owned));
        assert_eq!(outcome.unwrap_err().kind, Failure::Denied);
        server.check(&[&["DELETE /bucket/a "], &["DELETE /bucket/b "], &["DELETE /bucket/c "]]);
    }

    #[test]
    fn a_changed_file_applies_at_once() {
        let (server, file) = (Mock::start(&[(200, ""), (200, "")]), tempfile::NamedTempFile::new().unwrap());
        fs::write(&file, token("first")).unwrap();
        let store = open(&server, GcsCredentials::File(file.path().into()), &[]).unwrap();
        store.get("a", 8).unwrap();

        let key = json!({
            "type": "service_account",
            "client_email": "broker@example.com",
            "private_key": RSA_KEY,
            "private_key_id": "1",
            "disable_oauth": true,
        });
        fs::write(&file, key.to_string()).unwrap();
        store.get("a", 8).unwrap();
        server.check(&[&["Bearer first"], &["Bearer eyJ"]]);

        fs::remove_file(&file).unwrap();
        assert_eq!(store.get("a", 8).unwrap_err().kind, Failure::Denied);
    }

    #[test]
    fn the_file_of_the_environment_takes_precedence_over_the_metadata_service() {
        let (server, file) = (Mock::start(&[(200, "")]), tempfile::NamedTempFile::new().unwrap());
        fs::write(&file, token("of-file")).unwrap();
        let host = format!("127.0.0.1:{}", server.port);
        let variables =
            [("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().unwrap()), ("GCE_METADATA_HOST", host.as_str())];
        open(&server, GcsCredentials::OfEnvironment, &variables).unwrap().get("a", 8).unwrap();
        server.check(&[&["GET /bucket/a ", "Bearer of-file"]]);
    }

    #[test]
    fn other_credentials_are_refused_without_their_text() {
        for text in [
            "hidden",
            r#"{"access_token": "hidden\n"}"#,
            r#"{"access_token": "hidden", "universe_domain": "example.com"}"#,
            r#"{"type": "external_account", "access_token": "hidden"}"#,
            r#"{"type": "service_account", "client_email": "a", "private_key_id": "1", "private_key": "hidden"}"#,
        ] {
            let error = open(&Mock::start(&[]), GcsCredentials::Json(text.to_owned()), &[]).unwrap_err();
            assert!(error.kind == Failure::Denied && !error.message.contains("hidden"), "{text}: {error}");
        }
    }

    #[test]
    fn a_token_of_the_metadata_service_is_kept_until_it_gets_old() {
        let old = r#"{"access_token": "old", "expires_in": 0}"#;
        let new = r#"{"access_token": "new", "expires_in": 18446744073709551615}"#;
        let (server, metadata) =
            (Mock::start(&[(200, ""); 3]), Mock::start(&[(503, ""), (200, old), (408, ""), (200, new)]));
        let store = with_metadata(&server, &metadata);
        for _ in 0..3 {
            store.get("a", 8).unwrap();
        }

        let request: &[&str] = &["GET /computeMetadata/v1/instance/service-accounts/default/token ", "flavor: Google"];
        metadata.check(&[request; 4]);
        server.check(&[&["Bearer old"], &["Bearer new"], &["Bearer new"]]);
    }

    #[test]
    fn a_missing_token_is_no_missing_object() {
        let invalid = r#"{"access_token": "hidden\n", "expires_in": 9}"#;
        for (response, kind) in [((404, "hidden"), Failure::Denied), ((200, invalid), Failure::Other)] {
            let (server, metadata) = (Mock::start(&[]), Mock::start(&[response; 2]));
            let store = with_metadata(&server, &metadata);
            for error in [store.get("a", 8).unwrap_err(), store.delete(&["a".to_owned()]).unwrap_err()] {
                assert!(error.kind == kind && !error.message.contains("hidden"), "{error}");
            }
        }
    }
}
