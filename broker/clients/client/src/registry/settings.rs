//! The keys of Confluent's clients that name a registry and a login. No error repeats a value, which may be a secret.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::STANDARD};
use milena_net::rest;

/// The key with the addresses of a registry, separated by commas.
pub const URL: &str = "schema.registry.url";

/// The credentials of each request.
#[derive(Clone)]
pub(super) struct Login {
    /// The value of the header `Authorization`.
    pub(super) authorization: String,
    /// The password or the token.
    secret: String,
}

impl Login {
    /// `user_info` is `USER:PASSWORD`.
    pub(super) fn basic(user_info: &str) -> Self {
        let secret = user_info.split_once(':').map_or(user_info, |(_, password)| password).to_owned();
        Self { authorization: format!("Basic {}", STANDARD.encode(user_info)), secret }
    }

    pub(super) fn bearer(token: &str) -> Self {
        Self { authorization: format!("Bearer {token}"), secret: token.to_owned() }
    }

    /// Removes the credentials from a server's message.
    pub(super) fn hide_in(&self, message: &str) -> String {
        let secrets = [self.authorization.rsplit(' ').next().unwrap_or_default(), self.secret.as_str()];
        let secrets = secrets.into_iter().filter(|secret| !secret.is_empty());
        secrets.fold(message.to_owned(), |message, secret| message.replace(secret, "[hidden]"))
    }
}

pub(super) struct Settings {
    /// The addresses, without credentials and without a slash at the end. There is at least one.
    pub(super) urls: Vec<String>,
    pub(super) login: Option<Login>,
}

impl Settings {
    /// Returns `None` if the properties name no registry.
    pub(super) fn read(properties: &BTreeMap<String, String>) -> Result<Option<Self>, String> {
        let get = |key: &str| {
            let value = properties.get(key).or_else(|| properties.get(&format!("schema.registry.{key}")));
            value.map(|value| value.trim()).filter(|value| !value.is_empty())
        };
        let Some(list) = get(URL) else { return Ok(None) };
        let urls: Option<Vec<_>> = list.split(',').map(split_url).collect();
        let urls = urls.ok_or_else(|| format!("{URL} must have the form http[s]://HOST[:PORT][/PATH],…"))?;

        let sources: [(&str, &[&str]); 2] = [
            ("basic.auth.credentials.source", &["URL", "USER_INFO"]),
            ("bearer.auth.credentials.source", &["STATIC_TOKEN"]),
        ];
        for (key, known) in sources {
            if get(key).is_some_and(|source| !known.contains(&source)) {
                return Err(format!("{key} must be {}", known.join(" or ")));
            }
        }
        let in_url = urls.iter().find_map(|(_, user_info)| user_info.as_deref());
        let login = match (get("basic.auth.user.info").or(in_url), get("bearer.auth.token")) {
            (None, None) => None,
            (Some(user_info), None) if user_info.contains(':') => Some(Login::basic(user_info)),
            (Some(_), None) => {
                return Err("the schema registry login (basic.auth.user.info, or the part before @ in \
                            the URL) must have the form USER:PASSWORD"
                    .to_owned());
            }
            (None, Some(token)) if token.bytes().all(|byte| byte.is_ascii_graphic()) => Some(Login::bearer(token)),
            (None, Some(_)) => return Err("bearer.auth.token contains an invalid character".to_owned()),
            (Some(_), Some(_)) => {
                return Err("set either a password or bearer.auth.token for the registry, not both".to_owned());
            }
        };

        Ok(Some(Self { urls: urls.into_iter().map(|(url, _)| url).collect(), login }))
    }
}

/// Separates a URL from the credentials in it.
fn split_url(text: &str) -> Option<(String, Option<String>)> {
    let (scheme, address) = text.trim().split_once("://")?;
    let scheme = ["http", "https"].into_iter().find(|known| known.eq_ignore_ascii_case(scheme))?;
    let (user_info, address) = match address.rsplit_once('@') {
        Some((user_info, _)) if user_info.contains('/') => return None,
        Some((user_info, address)) => (Some(milena_jvm::percent::decode(user_info)?), address),
        None => (None, address),
    };
    let url = format!("{scheme}://{}", address.trim_end_matches('/'));
    (rest::host(&url).is_some() && !url.contains(['?', '#'])).then_some((url, user_info))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::properties::Properties;

    fn read(lines: &str) -> Result<Option<Settings>, String> {
        Settings::read(&Properties::of(&lines.split(' ').collect::<Vec<_>>()).0)
    }

    #[test]
    fn credentials_leave_the_url_and_every_message() {
        let settings = read("schema.registry.url=HTTPS://ann:p%40ss@a.test/x/,http://[::1]:1").unwrap().unwrap();
        assert_eq!(settings.urls, ["https://a.test/x", "http://[::1]:1"]);
        assert!(settings.urls.iter().all(|url| rest::is_private(url)) && !rest::is_private("http://localhost.test"));

        let login = settings.login.unwrap();
        assert_eq!(login.authorization, "Basic YW5uOnBAc3M=");
        assert_eq!(login.hide_in("p@ss in YW5uOnBAc3M="), "[hidden] in [hidden]");
        assert!(read("basic.auth.user.info=a:b").unwrap().is_none());
    }

    #[test]
    fn a_setting_that_cannot_be_used_is_refused_without_its_value() {
        for lines in [
            "a.test:8081",
            "ftp://a.test",
            "http://ann:secret",
            "http://ann:1/secret@a.test",
            "http://a.test?secret",
            "http://a.test basic.auth.user.info=secret",
            "http://a.test basic.auth.user.info=a:secret bearer.auth.token=secret",
            "http://a.test bearer.auth.token=secret\nx",
            "http://a.test bearer.auth.credentials.source=OAUTHBEARER",
        ] {
            assert!(read(&format!("{URL}={lines}")).is_err_and(|reason| !reason.contains("secret")), "{lines}");
        }
    }
}
