//! The tokens with which a node or a tool logs in. Source: `JaasClientOauthLoginCallbackHandler`, `OAuthAuthenticator`.

use super::options::{EXTENSION, NOT_IN_A_LOGIN, Options};
use crate::jaas::Modules;
use crate::mechanism::Mechanism::OAuthBearer;
use crate::oauth::provider::{Provider, basic, url_encoded};
use crate::settings::{ConfigError, Settings};

/// Reads tokens from a file, or else requests them with a client secret.
pub(crate) fn provider(settings: Settings<'_>, modules: &Modules) -> Result<Provider, ConfigError> {
    let options = Options::read(modules, NOT_IN_A_LOGIN)?;
    let extensions = modules.with_prefix(OAuthBearer, &format!("oauth.{EXTENSION}"));
    if let Some(path) = options.text("access.token.location") {
        let endpoint = options.endpoint("oauth.access.token.location", &format!("file:{path}"));
        return Provider::new(endpoint, None, extensions, settings);
    }

    let endpoint = options.endpoint("oauth.token.endpoint.uri", options.required("token.endpoint.uri")?);
    let (id, secret) = (options.required("client.id")?, options.required("client.secret")?);
    let grant_type = options.text("client.credentials.grant.type").unwrap_or("client_credentials");
    let more = ["scope", "audience"].into_iter().filter_map(|name| Some((name, options.text(name)?)));
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", grant_type)
        .extend_pairs(more)
        .finish();
    Provider::new(endpoint, Some((basic(&url_encoded(id), &url_encoded(secret)), form)), extensions, settings)
}
