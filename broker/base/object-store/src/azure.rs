//! A store in a container of Azure Blob Storage.
//!
//! The credentials are chosen here: the account's key, a SAS token, the client secret of the environment, and the identity of the
//! pod or the machine only if the operator has allowed it.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use milena_jvm::JvmOptions;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureCredential, AzureCredentialProvider, MicrosoftAzure, MicrosoftAzureBuilder,
    authority_hosts, split_sas,
};
use object_store::client::HttpRequestBody;
use object_store::{ObjectStore, StaticCredentialProvider};
use ureq::http::{Request, Uri};
use url::{Url, form_urlencoded};

use super::bucket::{Bucket, checked, explained, is_plain, plain_url, remove_each, run, variable};
use super::http::{Http, retries};
use super::tokens::{Form, Tokens, read_secret};
use super::{Failure, StoreError};

const METADATA_SERVICE: &str = "http://169.254.169.254";
/// The audience of a token. No request goes to this URL.
const RESOURCE: &str = "https://storage.azure.com";
/// The library panics at a URL of 64 KiB.
const SAS_BYTES_MAX: usize = 8 << 10;

/// A container, and how to reach it.
#[derive(Clone, Default)]
pub struct AzureConfig {
    /// The container's name.
    pub container: String,
    /// The name of the storage account.
    pub account: Option<String>,
    /// The URL of the account, unless that is in Azure's public cloud.
    pub endpoint: Option<String>,
    /// The account's key, in Base64.
    pub key: Option<String>,
    /// A shared access signature. The key takes precedence.
    pub sas_token: Option<String>,
    /// Whether the identity of the pod or the machine may be used.
    pub may_use_identity: bool,
    /// The `AZURE_*` variables of the process.
    pub environment: BTreeMap<String, String>,
    /// The options that name the truststore and the proxy.
    pub jvm: JvmOptions,
}

impl fmt::Debug for AzureConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AzureConfig").field("container", &self.container).finish_non_exhaustive()
    }
}

impl AzureConfig {
    fn variable(&self, name: &str) -> Option<&str> {
        variable(&self.environment, name)
    }

    /// The URL of the account.
    fn url(&self) -> Result<Uri, StoreError> {
        let of_account = || Some(format!("https://{}.blob.core.windows.net", self.account.as_ref()?));
        let url = self.endpoint.clone().or_else(of_account).and_then(|url| plain_url(&url));
        // Only an emulator has a path. Azure would take it for the container.
        let url = url.filter(|url| url.path() == "/" || !url.host().unwrap_or_default().contains(".blob."));
        url.filter(|_| is_plain(&self.container) && self.account.as_deref().is_none_or(is_plain)).ok_or_else(|| {
            Failure::Other.because(
                "rsm.config.storage.azure.container.name and the account's name or endpoint must form a valid URL. An \
                 endpoint begins with http:// or https://, and contains no container and no SAS token",
            )
        })
    }

    fn provider(&self) -> Result<AzureCredentialProvider, StoreError> {
        let credential = match (&self.key, &self.sas_token) {
            (Some(key), _) => {
                let key = AzureAccessKey::try_new(key).ok().filter(|_| self.account.is_some());
                key.map(AzureCredential::AccessKey)
                    .ok_or("the Azure account key must be Base64, and the storage account's name must be set too")
            }
            (None, Some(token)) => {
                let pairs = split_sas(token).ok().filter(|pairs| pairs.iter().any(|(name, _)| name == "sig"));
                let pairs = pairs.filter(|_| token.len() <= SAS_BYTES_MAX);
                pairs.map(AzureCredential::SASToken).ok_or("the SAS token must be a query string with a sig parameter")
            }
            (None, None) => return self.identity(),
        };
        Ok(Arc::new(StaticCredentialProvider::new(credential.map_err(|reason| Failure::Denied.because(reason))?)))
    }

    /// The order is that of Azure's own libraries. Unlike them, it tries no other identity after a failure.
    fn identity(&self) -> Result<AzureCredentialProvider, StoreError> {
        if let Some(secret) = self.variable("AZURE_CLIENT_SECRET") {
            let proof = encoded(&[("client_secret", secret)]);
            return self.application(Box::new(move || Ok(proof.clone())));
        }
        if self.variable("AZURE_CLIENT_CERTIFICATE_PATH").or(self.variable("AZURE_PASSWORD")).is_some() {
            return Err(
                Failure::Denied.because("this broker cannot use AZURE_CLIENT_CERTIFICATE_PATH or AZURE_PASSWORD")
            );
        }
        if !self.may_use_identity {
            return Err(Failure::Denied.because(
                "there are no credentials. Set rsm.config.storage.azure.account.key or rsm.config.storage.azure.sas.token, \
                 or AZURE_CLIENT_SECRET, or rsm.config.instance.credentials.enable=true",
            ));
        }
        let Some(path) = self.variable("AZURE_FEDERATED_TOKEN_FILE").map(PathBuf::from) else {
            return self.managed_identity();
        };

        // Kubernetes replaces the file before its token expires.
        self.application(Box::new(move || {
            let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
            Ok(encoded(&[("client_assertion_type", kind), ("client_assertion", read_secret(&path)?.trim())]))
        }))
    }

    /// Gets the tokens of an application from Microsoft Entra. `proof` gives the part of the form that authenticates
    /// the application.
    fn application(&self, proof: Form) -> Result<AzureCredentialProvider, StoreError> {
        let tenant = self.variable("AZURE_TENANT_ID").filter(|tenant| is_plain(tenant));
        let Some((tenant, client)) = tenant.zip(self.variable("AZURE_CLIENT_ID")) else {
            return Err(
                Failure::Denied.because("logging in with an Azure identity needs AZURE_TENANT_ID and AZURE_CLIENT_ID")
            );
        };
        let scope = format!("{RESOURCE}/.default");
        let form = encoded(&[("grant_type", "client_credentials"), ("client_id", client), ("scope", &scope)]);

        let authority = self.base_url("AZURE_AUTHORITY_HOST", authority_hosts::AZURE_PUBLIC_CLOUD)?;
        if !plain_url(authority).is_some_and(|url| is_confidential(&url)) {
            return Err(Failure::Denied.because("AZURE_AUTHORITY_HOST must begin with https://"));
        }
        let request = Request::post(format!("{authority}/{tenant}/oauth2/v2.0/token"));
        let request = request.header("content-type", "application/x-www-form-urlencoded");
        self.tokens(request, Box::new(move || Ok(format!("{form}&{}", proof()?))))
    }

    /// Gets the tokens of the machine from the metadata service.
    fn managed_identity(&self) -> Result<AzureCredentialProvider, StoreError> {
        let mut query = vec![("api-version", "2018-02-01"), ("resource", RESOURCE)];
        query.extend(self.variable("AZURE_CLIENT_ID").map(|client| ("client_id", client)));
        let service = self.base_url("AZURE_POD_IDENTITY_AUTHORITY_HOST", METADATA_SERVICE)?;
        let request = Request::get(format!("{service}/metadata/identity/oauth2/token?{}", encoded(&query)));
        self.tokens(request.header("metadata", "true"), Box::new(|| Ok(String::new())))
    }

    fn base_url<'a>(&'a self, name: &str, default: &'a str) -> Result<&'a str, StoreError> {
        let url = self.variable(name).unwrap_or(default).trim_end_matches('/');
        plain_url(url)
            .map(|_| url)
            .ok_or_else(|| Failure::Other.because(format_args!("{name} must be an HTTP(S) URL without @, ? or #")))
    }

    fn tokens(&self, request: ureq::http::request::Builder, form: Form) -> Result<AzureCredentialProvider, StoreError> {
        // A token opens every storage account that the identity may use.
        if !is_confidential(&self.url()?) {
            return Err(Failure::Denied
                .because("logging in with an Azure identity needs an endpoint that begins with https://"));
        }
        let request = request.body(()).map_err(|error| Failure::Other.because(error))?;
        let http = Http::to(request.uri(), &self.jvm)?;
        Ok(Arc::new(Tokens::new(http, request, form, AzureCredential::BearerToken)))
    }
}

pub(super) struct Azure {
    client: MicrosoftAzure,
    http: Http,
    account: String,
    container: Url,
}

impl fmt::Debug for Azure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Azure")
    }
}

impl Azure {
    pub(super) fn open(config: &AzureConfig) -> Result<Self, StoreError> {
        let url = config.url()?;
        let (http, endpoint) = (Http::to(&url, &config.jvm)?, url.to_string().trim_end_matches('/').to_owned());
        let container = Url::parse(&format!("{endpoint}/{}", config.container));
        // Only a signature with the key contains the account.
        let account = config.account.clone().unwrap_or_default();

        let builder = MicrosoftAzureBuilder::new()
            .with_account(&account)
            .with_container_name(&config.container)
            .with_endpoint(endpoint)
            .with_credentials(config.provider()?)
            .with_retry(retries())
            .with_http_connector(http.clone());
        let client = builder.build().map_err(|error| explained(&error))?;
        Ok(Self { client, http, account, container: container.map_err(|error| Failure::Other.because(error))? })
    }

    /// Deletes one object. The library deletes only in batches, where it mistakes a missing container for missing
    /// objects, and panics at an invalid response.
    fn remove_one(&self, name: &str) -> Result<(), StoreError> {
        let mut url = self.container.clone();
        url.path_segments_mut().map_err(|()| Failure::Other.because("the URL has no path"))?.extend(name.split('/'));
        let request = Request::delete(url.as_str()).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| Failure::Other.because(error))?;

        let credential = run(self.client.credentials().get_credential())?;
        AzureAuthorizer::new(&credential, &self.account)
            .try_authorize(&mut request)
            .map_err(|error| explained(&error))?;
        self.http.send(&request.map(drop), &[]).map(drop).map_err(checked::<Self>)
    }
}

impl Bucket for Azure {
    const MISSING_CODE: &'static str = " BlobNotFound]";

    fn client(&self) -> &dyn ObjectStore {
        &self.client
    }

    fn remove(&self, names: &[String]) -> Result<(), StoreError> {
        remove_each(names, |name| self.remove_one(name))
    }
}

/// Whether requests to `url` are encrypted or stay on this machine.
fn is_confidential(url: &Uri) -> bool {
    url.scheme_str() == Some("https") || matches!(url.host(), Some("127.0.0.1" | "[::1]" | "localhost"))
}

fn encoded(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::Backend as _;
    use crate::mock::{Mock, environment};

    const TOKEN: (u16, &str) = (200, r#"{"access_token": "issued", "expires_in": "0"}"#);

    fn config(store: &Mock) -> AzureConfig {
        AzureConfig {
            container: "tier".to_owned(),
            account: Some("account".to_owned()),
            endpoint: Some(store.url() + "/account/"),
            ..AzureConfig::default()
        }
    }

    fn with_sas(store: &Mock) -> Azure {
        let sas_token = Some("?sv=1&sig=hidden%2B%3D".to_owned());
        Azure::open(&AzureConfig { account: None, sas_token, ..config(store) }).unwrap()
    }

    /// `service` stands in for both Microsoft Entra and the metadata service.
    fn with_identity(store: &Mock, service: &Mock, variables: &[(&str, &str)]) -> AzureConfig {
        let url = service.url() + "/";
        let mut all = vec![("AZURE_TENANT_ID", "tenant"), ("AZURE_CLIENT_ID", "client")];
        all.extend([("AZURE_AUTHORITY_HOST", url.as_str()), ("AZURE_POD_IDENTITY_AUTHORITY_HOST", url.as_str())]);
        all.extend(variables);
        AzureConfig { may_use_identity: true, environment: environment(&all), ..config(store) }
    }

    #[test]
    fn objects_are_written_read_listed_over_pages_and_removed() {
        let page = |name: &str, marker: &str| {
            format!(
                "<EnumerationResults><Blobs><Blob><Name>a/{name}</Name><Properties>\
                 <Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified><Content-Length>1</Content-Length>\
                 <Content-Type>a/b</Content-Type></Properties></Blob></Blobs><NextMarker>{marker}</NextMarker>\
                 </EnumerationResults>"
            )
        };
        let pages = [page("b", "next"), page("c/d", "")];
        let server = Mock::start(&[(201, ""), (200, "bytes and more"), (200, &pages[0]), (200, &pages[1]), (202, "")]);
        let store = Azure::open(&AzureConfig { key: Some("a2V5".to_owned()), ..config(&server) }).unwrap();

        store.put("a/b", "bytes".into()).unwrap();
        assert_eq!(store.get("a/b", 5).unwrap(), "bytes");
        let mut names = Vec::new();
        let mut visit = |name: &str, _| {
            names.push(name.to_owned());
            true
        };
        store.list("a/", &mut visit).unwrap();
        assert_eq!(names, ["b", "c/d"]);
        store.delete(&["a/b?".to_owned()]).unwrap();
        server.check(&[
            &["PUT /account/tier/a/b ", "authorization: SharedKey account:", "BlockBlob", "\n\nbytes"],
            &["GET /account/tier/a/b "],
            &["GET /account/tier?restype=container&comp=list&prefix=a%2F "],
            &["marker=next"],
            &["DELETE /account/tier/a/b%3F ", "authorization: SharedKey account:"],
        ]);
    }

    #[test]
    fn errors_have_their_kind_and_no_secret() {
        for (status, code, kind) in [
            (403, "AuthenticationFailed", Failure::Denied),
            (404, "ContainerNotFound", Failure::NoBucket),
            (404, "BlobNotFound", Failure::NotFound),
            (404, "ResourceNotFound", Failure::Other),
            (404, "", Failure::Other),
            (409, "BlobArchived", Failure::Other),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>hidden</Message></Error>");
            let server = Mock::start(&[(status, body.as_str()); 2]);
            let store = with_sas(&server);
            let (read, removal) = (store.get("a", 8).err(), store.delete(&["a".to_owned()]).err());
            assert_eq!((read.is_some(), removal.is_some()), (true, kind != Failure::NotFound), "{code}");

            for error in read.into_iter().chain(removal) {
                assert_eq!(error.kind, kind, "{error}");
                assert!(error.message.contains(code) && !error.message.contains("hidden"), "{error}");
            }
            server
                .check(&[&["GET /account/tier/a?sv=1&sig=hidden%2B%3D "], &["DELETE /account/tier/a?sv=1&sig=hidden"]]);
        }
    }

    #[test]
    fn a_pod_proves_its_identity_with_the_current_file() {
        let (server, service) = (Mock::start(&[(200, ""); 2]), Mock::start(&[TOKEN; 2]));
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = with_identity(&server, &service, &[("AZURE_FEDERATED_TOKEN_FILE", file.path().to_str().unwrap())]);
        let store = Azure::open(&config).unwrap();
        for proof in ["first\n", "second"] {
            fs::write(&file, proof).unwrap();
            store.get("a", 8).unwrap();
        }

        service.check(&[
            &["POST /tenant/oauth2/v2.0/token ", "&client_id=client&", "jwt-bearer&client_assertion=first"],
            &["&scope=https%3A%2F%2Fstorage.azure.com%2F.default&", "&client_assertion=second"],
        ]);
        server.check(&[&["authorization: Bearer issued"], &["authorization: Bearer issued"]]);
    }

    #[test]
    fn a_machine_asks_the_metadata_service() {
        let (server, service) = (Mock::start(&[(202, "")]), Mock::start(&[TOKEN]));
        Azure::open(&with_identity(&server, &service, &[])).unwrap().delete(&["a".to_owned()]).unwrap();
        service.check(&[&["GET /metadata/identity/oauth2/token?", "&client_id=client ", "metadata: true"]]);
        server.check(&[&["DELETE /account/tier/a ", "authorization: Bearer issued"]]);
    }

    #[test]
    fn a_refused_client_secret_is_named_by_its_code() {
        let refusal = r#"{"error_description": "AADSTS7000215: Invalid client secret hidden"}"#;
        let (server, service) = (Mock::start(&[]), Mock::start(&[(400, refusal)]));
        let config = with_identity(&server, &service, &[("AZURE_CLIENT_SECRET", "hidden&")]);
        let error = Azure::open(&AzureConfig { may_use_identity: false, ..config }).unwrap().get("a", 8).unwrap_err();

        assert_eq!(error.kind, Failure::Denied, "{error}");
        assert!(error.message.contains("AADSTS7000215") && !error.message.contains("hidden"), "{error}");
        service.check(&[&["&client_secret=hidden%26"]]);
    }

    #[test]
    fn unclear_credentials_and_endpoints_are_refused_without_their_text() {
        let server = Mock::start(&[]);
        let some = |text: &str| Some(text.to_owned());
        let identity = |variables: &[(&str, &str)]| with_identity(&server, &server, variables);
        let of_pod = ("AZURE_FEDERATED_TOKEN_FILE", "/hidden");
        for (config, words) in [
            (AzureConfig { may_use_identity: false, ..identity(&[]) }, "there are no credentials"),
            (AzureConfig { may_use_identity: false, ..identity(&[of_pod]) }, "there are no credentials"),
            (identity(&[of_pod, ("AZURE_TENANT_ID", "")]), "needs AZURE_TENANT_ID"),
            (identity(&[of_pod, ("AZURE_AUTHORITY_HOST", "hidden")]), "HTTP(S) URL"),
            (identity(&[of_pod, ("AZURE_AUTHORITY_HOST", "http://hidden.test")]), "must begin with https://"),
            (AzureConfig { endpoint: some("http://hidden.test"), ..identity(&[]) }, "needs an endpoint"),
            (identity(&[("AZURE_CLIENT_CERTIFICATE_PATH", "/hidden")]), "cannot use"),
            (AzureConfig { key: some("hidden!"), ..config(&server) }, "Base64"),
            (AzureConfig { key: some("a2V5"), account: None, ..config(&server) }, "account's name"),
            (AzureConfig { sas_token: some("sv=hidden"), ..config(&server) }, "with a sig"),
            (AzureConfig { endpoint: Some(server.url() + "/?sig=hidden"), ..config(&server) }, "valid URL"),
            (AzureConfig { container: "hidden/..".to_owned(), ..config(&server) }, "valid URL"),
        ] {
            let message = Azure::open(&config).unwrap_err().message;
            assert!(message.contains(words) && !message.contains("hidden"), "{words}: {message}");
        }
    }
}
