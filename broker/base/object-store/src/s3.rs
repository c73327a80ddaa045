//! A store in a bucket of S3.
//!
//! Without a key, `object_store` would contact the cloud's metadata address. So the credentials are chosen here: the
//! configured key, then that of the environment, and a role only if the operator has allowed it.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::{StreamExt as _, stream};
use milena_jvm::JvmOptions;
use object_store::ObjectStore;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::client::HttpConnector;
use object_store::path::Path;
use ureq::http::Uri;

use super::bucket::{Bucket, DELETE_FAILURES_MAX, explained, is_plain, plain_url, run, variable};
use super::http::{Http, retries};
use super::{DELETES_MAX, Failure, StoreError};

/// The variables that describe a role.
const ROLE_VARIABLES: [&str; 7] = [
    "AWS_ENDPOINT_URL_STS",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// A bucket, and how to reach it.
#[derive(Clone, Default)]
pub struct S3Config {
    /// The bucket's name.
    pub bucket: String,
    pub region: Option<String>,
    /// The URL of a server other than that of the region.
    pub endpoint: Option<String>,
    /// Whether the bucket is part of the path, and not of the host.
    pub is_path_style: bool,
    /// The id of the access key, and its secret.
    pub key: Option<(String, String)>,
    /// Whether the role of the instance, the container or the pod may be used.
    pub may_use_role: bool,
    /// The `AWS_*` variables of the process.
    pub environment: BTreeMap<String, String>,
    /// The options that name the truststore and the proxy.
    pub jvm: JvmOptions,
}

impl fmt::Debug for S3Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("S3Config").field("bucket", &self.bucket).finish_non_exhaustive()
    }
}

impl S3Config {
    fn variable(&self, name: &str) -> Option<&str> {
        variable(&self.environment, name)
    }

    fn region(&self) -> &str {
        let of_environment = || self.variable("AWS_REGION").or(self.variable("AWS_DEFAULT_REGION"));
        self.region.as_deref().or_else(of_environment).unwrap_or("us-east-1")
    }

    /// The URL of one of Amazon's services in the region.
    fn aws_service_url(&self, service: &str) -> String {
        let region = self.region();
        format!("https://{service}.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
    }

    /// The URL of the server. It contains the bucket, unless that is part of the path.
    fn url(&self) -> Result<Uri, StoreError> {
        let url = self.endpoint.clone().unwrap_or_else(|| self.aws_service_url("s3"));
        let url = if self.is_path_style { url } else { url.replacen("://", &format!("://{}.", self.bucket), 1) };
        plain_url(&url).filter(|_| is_plain(&self.bucket) && is_plain(self.region())).ok_or_else(|| {
            Failure::Other.because(
                "rsm.config.storage.s3.endpoint.url must begin with http:// or https://, and form a valid URL with \
                 rsm.config.storage.s3.bucket.name and rsm.config.storage.s3.region",
            )
        })
    }

    fn with_credentials(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder, StoreError> {
        let configured = self.key.as_ref().map(|(id, secret)| ((id.as_str(), secret.as_str()), None));
        let of_environment = self.variable("AWS_ACCESS_KEY_ID").zip(self.variable("AWS_SECRET_ACCESS_KEY"));
        let of_environment = of_environment.map(|key| (key, self.variable("AWS_SESSION_TOKEN")));
        if let Some(((id, secret), token)) = configured.or(of_environment) {
            // These values are sent in HTTP headers.
            if !id.bytes().chain(token.unwrap_or_default().bytes()).all(|byte| byte.is_ascii_graphic()) {
                return Err(
                    Failure::Denied.because("the id of the access key or the session token has an invalid character")
                );
            }
            let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
            return Ok(token.into_iter().fold(builder, AmazonS3Builder::with_token));
        }
        if !self.may_use_role {
            return Err(Failure::Denied.because(
                "there are no credentials. Set rsm.config.storage.aws.access.key.id and rsm.config.storage.aws.secret.access.key, \
                 or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or rsm.config.instance.credentials.enable=true",
            ));
        }
        let builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, self.aws_service_url("sts"));
        let role =
            ROLE_VARIABLES.iter().filter_map(|name| Some((name.to_lowercase().parse().ok()?, self.variable(name)?)));
        Ok(role.fold(builder, |builder, (key, value)| builder.with_config(key, value)))
    }
}

pub(super) struct S3 {
    pub(super) client: AmazonS3,
    /// For servers without DeleteObjects: it sends one DELETE for each object.
    one_by_one: AmazonS3,
}

impl fmt::Debug for S3 {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("S3")
    }
}

impl S3 {
    pub(super) fn open(config: &S3Config) -> Result<Self, StoreError> {
        let url = config.url()?;
        // The token of a role comes over HTTPS.
        let http = if config.may_use_role { Http::with_tls(&url, &config.jvm) } else { Http::to(&url, &config.jvm) };
        Self::with(config, http?)
    }

    fn with(config: &S3Config, connector: impl HttpConnector) -> Result<Self, StoreError> {
        let url = config.url()?;
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&config.bucket)
            .with_region(config.region())
            .with_endpoint(url.to_string().trim_end_matches('/'))
            .with_virtual_hosted_style_request(!config.is_path_style)
            // TLS protects the body, and its SHA-256 would be most of an upload's work.
            .with_unsigned_payload(url.scheme_str() == Some("https"))
            .with_retry(retries())
            .with_http_connector(connector);
        // A bucket with Object Lock demands a checksum. Some other servers refuse one that they do not know.
        let is_aws = url.host().is_some_and(|host| host.trim_end_matches(".cn").ends_with(".amazonaws.com"));
        let builder = if is_aws { builder.with_checksum_algorithm(Checksum::CRC64NVME) } else { builder };
        let builder = config.with_credentials(builder)?;
        let build = |builder: AmazonS3Builder| builder.build().map_err(|error| explained(&error));
        Ok(Self { client: build(builder.clone())?, one_by_one: build(builder.with_disable_bulk_delete(true))? })
    }
}

impl Bucket for S3 {
    const DELETES_MAX: usize = DELETES_MAX;

    fn client(&self) -> &dyn ObjectStore {
        &self.client
    }

    fn remove(&self, names: &[String]) -> Result<(), StoreError> {
        match delete(&self.client, names, false) {
            Err(error) if matches!(error.kind, Failure::Other | Failure::NotFound) => {
                delete(&self.one_by_one, names, true)
            }
            outcome => outcome,
        }
    }
}

/// Continues after an object that cannot be deleted, such as one under a legal hold.
fn delete(client: &AmazonS3, names: &[String], may_be_missing: bool) -> Result<(), StoreError> {
    let paths: Vec<_> = names.iter().map(|name| Ok(Path::parse(name)?)).collect();
    let mut outcomes = client.delete_stream(stream::iter(paths).boxed());
    let (mut first, mut failures) = (None, 0);
    run(async {
        while failures < DELETE_FAILURES_MAX
            && let Some(outcome) = outcomes.next().await
        {
            let error = outcome.err().map(|error| explained(&error));
            if let Some(error) = error.filter(|error| !(may_be_missing && error.kind == Failure::NotFound)) {
                first.get_or_insert(error);
                failures += 1;
            }
        }
        Ok(())
    })?;
    first.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use object_store::client::{HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};

    use super::*;
    use crate::Backend as _;
    use crate::mock::{Mock, environment};

    fn config(port: u16, variables: &[(&str, &str)]) -> S3Config {
        S3Config {
            bucket: "bucket".to_owned(),
            endpoint: Some(format!("http://127.0.0.1:{port}")),
            is_path_style: true,
            environment: environment(variables),
            ..S3Config::default()
        }
    }

    fn get(
        config: impl FnOnce(u16) -> S3Config,
        responses: &[(u16, &str)],
    ) -> (Result<Bytes, StoreError>, Vec<String>) {
        send_request(config, responses, |store| store.get("a/b", 8))
    }

    /// Sends a request to a server on loopback that gives these responses. Returns the outcome and the requests.
    fn send_request<T>(
        config: impl FnOnce(u16) -> S3Config,
        responses: &[(u16, &str)],
        request: impl FnOnce(&S3) -> T,
    ) -> (T, Vec<String>) {
        let server = Mock::start(responses);
        let store = S3::with(&config(server.port), Http::new(None, None)).unwrap();
        (request(&store), server.requests())
    }

    const KEY: [(&str, &str); 3] = [
        ("AWS_ACCESS_KEY_ID", "id-of-env"),
        ("AWS_SECRET_ACCESS_KEY", "hidden"),
        ("AWS_SESSION_TOKEN", "hidden-token"),
    ];

    #[test]
    fn without_a_key_the_store_is_refused_unless_a_role_is_allowed() {
        let refusal = S3::with(&config(1, &[("AWS_ROLE_ARN", "role")]), Http::new(None, None)).unwrap_err();
        assert!(refusal.message.contains("there are no credentials"), "{refusal}");
    }

    #[test]
    fn the_configured_key_goes_before_that_of_the_environment() {
        let (object, heads) = get(|port| config(port, &KEY), &[(200, "bytes")]);
        assert_eq!(object.unwrap(), "bytes");
        assert!(heads[0].starts_with("GET /bucket/a/b ") && heads[0].contains("Credential=id-of-env/"), "{heads:?}");

        let key = Some(("id-of-file".to_owned(), "hidden".to_owned()));
        let (_, heads) = get(|port| S3Config { key, ..config(port, &KEY) }, &[(200, "")]);
        assert!(heads[0].contains("Credential=id-of-file/") && !heads[0].contains("hidden"), "{heads:?}");
    }

    /// It opens no socket, so no mistake in a test can reach a real server. Its error describes the request.
    #[derive(Debug)]
    struct Nowhere;

    impl HttpConnector for Nowhere {
        fn connect(&self, _: &object_store::ClientOptions) -> object_store::Result<HttpClient> {
            Ok(HttpClient::new(Nowhere))
        }
    }

    impl HttpService for Nowhere {
        fn call<'this: 'call, 'call>(
            &'this self,
            request: HttpRequest,
        ) -> BoxFuture<'call, Result<HttpResponse, HttpError>> {
            let has_checksum = request.headers().contains_key("x-amz-checksum-crc64nvme");
            let description = format!("checksum {has_checksum}, asked {}", request.uri());
            Box::pin(async { Err(HttpError::new_boxed(HttpErrorKind::Unknown, description.into())) })
        }
    }

    #[test]
    fn only_amazon_gets_a_checksum_and_china_has_its_own_hosts() {
        let put = |config: S3Config| S3::with(&config, Nowhere).unwrap().put("a", "b".into()).unwrap_err().message;
        let in_china =
            |variables| S3Config { endpoint: None, region: Some("cn-north-1".to_owned()), ..config(1, variables) };
        let message = put(in_china(&KEY));
        assert!(message.contains("checksum true, asked https://s3.cn-north-1.amazonaws.com.cn/bucket/a"), "{message}");
        assert!(put(config(1, &KEY)).contains("checksum false"));

        let token = tempfile::NamedTempFile::new().unwrap();
        let role = [("AWS_ROLE_ARN", "role"), ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap())];
        let message = put(S3Config { may_use_role: true, ..in_china(&role) });
        assert!(message.contains("asked https://sts.cn-north-1.amazonaws.com.cn/"), "{message}");
    }

    #[test]
    fn a_role_is_asked_for_where_the_environment_says() {
        let token = tempfile::NamedTempFile::new().unwrap();
        let variables = [
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/role?token=hidden"),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
        ];
        let store = S3::with(&S3Config { may_use_role: true, ..config(1, &variables) }, Nowhere).unwrap();
        let message = store.get("a", 8).unwrap_err().message;
        assert!(message.contains("asked http://127.0.0.1:1/role") && !message.contains("hidden"), "{message}");
    }

    #[test]
    fn errors_have_their_kind_and_no_secret() {
        for (status, code, kind) in [
            (403, "SignatureDoesNotMatch", Failure::Denied),
            (404, "NoSuchBucket", Failure::NoBucket),
            (404, "NoSuchKey", Failure::NotFound),
            (400, "InvalidRequest", Failure::Other),
        ] {
            let body = format!("<Error><Code>{code}</Code><CanonicalRequest>hidden-token</CanonicalRequest></Error>");
            let error = get(|port| config(port, &KEY), &[(status, &body)]).0.unwrap_err();
            assert_eq!(error.kind, kind, "{error}");
            assert!(error.message.contains(code) && !error.message.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn an_object_that_has_grown_is_cut() {
        assert_eq!(get(|port| config(port, &KEY), &[(200, "12345678 and more")]).0.unwrap(), "12345678");
    }

    #[test]
    fn a_request_to_slow_down_is_repeated() {
        assert_eq!(get(|port| config(port, &KEY), &[(503, ""), (200, "bytes")]).0.unwrap(), "bytes");
    }

    #[test]
    fn a_server_without_delete_objects_gets_plain_deletes() {
        let responses = [(400, "<Error><Code>NotImplemented</Code></Error>"), (204, "")];
        let (outcome, heads) =
            send_request(|port| config(port, &KEY), &responses, |store| store.delete(&["a/b".to_owned()]));
        assert_eq!(outcome, Ok(()));
        assert!(heads[0].starts_with("POST /bucket") && heads[1].starts_with("DELETE /bucket/a/b "), "{heads:?}");
    }

    #[test]
    fn an_endpoint_that_is_no_plain_url_is_refused() {
        for endpoint in
            ["127.0.0.1:1", "ftp://127.0.0.1", "http://user:hidden@127.0.0.1", "http://127.0.0.1:99999", "http:// "]
        {
            let error = S3Config { endpoint: Some(endpoint.to_owned()), ..config(1, &KEY) }.url().unwrap_err();
            assert!(error.message.contains("endpoint.url") && !error.message.contains("hidden"));
        }
    }
}
