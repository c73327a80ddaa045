//! Checks a signed token, and accepts none that Strimzi refuses.
//!
//! Source: `JaasServerOauthValidatorCallbackHandler`, `JWTSignatureValidator`, `PrincipalExtractor`, `TokenInfo`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use super::options::{NOT_IN_A_LISTENER, Options, unsupported};
use crate::jaas::Modules;
use crate::mechanism::Identity;
use crate::oauth::Jwks;
use crate::oauth::claim::Claim;
use crate::oauth::groups::{GROUPS_CLAIM, GroupsClaim};
use crate::oauth::jwt::{Jwt, Rejection};
use crate::oauth::provider::basic;
use crate::oauth::user::{UserClaim, UserClaims};
use crate::secret::Secret;
use crate::settings::ConfigError;

/// The tolerance for `nbf`, which Strimzi does not check.
const SKEW_MS: i64 = 30_000;
/// Strimzi's library for JWT reads no longer header.
const HEADER_BYTES_MAX: usize = 20_000;
const ONLY_MEMBERS: &str = "a JSONPath may only name members, as $.realm_access.roles does";

#[derive(Debug)]
pub(crate) struct Rules {
    pub(crate) jwks: Arc<Jwks>,
    pub(crate) user_claims: UserClaims,
    /// What an operator should know about the options.
    pub(crate) warnings: Vec<String>,
    /// The keys are not used if they are this old.
    keys_expiry_ms: i64,
    issuer: Option<String>,
    audience: Option<String>,
    checks_type: bool,
    /// `oauth.groups.claim`. Only its form is checked.
    groups: Option<Claim>,
}

impl Rules {
    /// `active` is the claim whose groups ACLs apply to. It gets Strimzi's meaning of a single string.
    pub(in crate::oauth) fn configure(
        modules: &Modules,
        active: Option<&mut GroupsClaim>,
    ) -> Result<Self, ConfigError> {
        let options = Options::read(modules, NOT_IN_A_LISTENER)?;
        let (jwks, keys_expiry_ms) = jwks(&options)?;
        let needs_issuer = options.flag("check.issuer", true)?;
        let issuer =
            if needs_issuer { Some(options.required("valid.issuer.uri")?) } else { options.text("valid.issuer.uri") };
        let audience = options.flag("check.audience", false)?.then(|| options.required("client.id")).transpose()?;

        let mut warnings = Vec::new();
        if issuer.is_none() {
            warnings.push("accepts OAuth tokens with any issuer: set oauth.valid.issuer.uri".to_owned());
        }
        if audience.is_none() {
            warnings.push(
                "accepts OAuth tokens with any audience: set oauth.check.audience and oauth.client.id".to_owned(),
            );
        }
        let unused = options.without_effect();
        if !unused.is_empty() {
            warnings.push(format!("accepts these options without effect: {}", unused.join(", ")));
        }

        let groups = options.text("groups.claim").map(|path| Claim::at(path.trim()));
        let wrong_path =
            || unsupported("groups.claim", &format!("{ONLY_MEMBERS}. Remove the option if no ACL names a group"));
        let groups = groups.map(|claim| claim.ok_or_else(wrong_path)).transpose()?;
        match (&groups, active) {
            (None, _) => {}
            (Some(_), None) => warnings.push(format!(
                "applies no ACL to the groups in oauth.groups.claim: to apply Group: ACLs, also set {GROUPS_CLAIM}"
            )),
            (Some(claim), Some(active)) if *claim != active.claim => {
                return Err(ConfigError(format!("oauth.groups.claim and {GROUPS_CLAIM} must name the same claim")));
            }
            _ if options.text("groups.claim.delimiter").is_some_and(|delimiter| delimiter != ",") => {
                let reason = "Strimzi always splits the groups of a signed token at commas";
                return Err(unsupported("groups.claim.delimiter", reason));
            }
            (Some(_), Some(active)) => active.has_commas = true,
        }

        Ok(Self {
            jwks: Arc::new(jwks),
            user_claims: user_claims(&options)?,
            warnings,
            keys_expiry_ms,
            issuer: issuer.map(str::to_owned),
            audience: audience.map(str::to_owned),
            checks_type: options.flag_or_reverse("check.access.token.type", "validation.skip.type.check")?,
            groups,
        })
    }

    pub(in crate::oauth) fn check(&self, jwt: &Jwt<'_>, now_ms: i64) -> Result<Identity, Rejection> {
        check_header(jwt)?;
        self.jwks.verify(jwt)?;
        if self.jwks.age_ms(now_ms) >= self.keys_expiry_ms {
            return Err("the signing keys could not be fetched for oauth.jwks.expiry.seconds".into());
        }
        jwt.check_unambiguous()?;

        let claims = &jwt.claims;
        if self.issuer.as_ref().is_some_and(|issuer| claims["iss"] != *issuer) {
            return Err("the token is from another issuer than oauth.valid.issuer.uri".into());
        }
        if self.checks_type && claims.get("typ").unwrap_or(&claims["token_type"]) != "Bearer" {
            return Err("the token's claim typ or token_type is not Bearer: see oauth.check.access.token.type".into());
        }
        let is_for = |audience: &String| match &claims["aud"] {
            Value::String(list) => list.split(' ').any(|item| item == audience),
            _ => jwt.contains("aud", audience),
        };
        if !self.audience.as_ref().is_none_or(is_for) {
            return Err("the token is for another audience than oauth.client.id".into());
        }
        let groups = self.groups.as_ref().and_then(|claim| claim.value(claims));
        if groups.is_some_and(|groups| !groups.is_string() && !groups.is_array()) {
            return Err("the claim that oauth.groups.claim names is neither a string nor a list".into());
        }
        let mut scopes = BTreeSet::new();
        if !claims["scope"].as_str().unwrap_or_default().trim_end_matches(' ').split(' ').all(|it| scopes.insert(it)) {
            return Err("the token has a scope twice".into());
        }

        // The expiry has no tolerance, and counts in whole seconds.
        let identity = jwt.identity(&self.user_claims, "nbf", now_ms, SKEW_MS)?;
        match claims["exp"].as_f64().and_then(|seconds| (seconds as i64).checked_mul(1000)) {
            Some(expiry_ms) if now_ms <= expiry_ms => Ok(identity),
            _ => Err("the token has expired".into()),
        }
    }
}

/// Refuses a token without a key id, and a header that Strimzi's library for JWT may be unable to read.
fn check_header(jwt: &Jwt<'_>) -> Result<(), Rejection> {
    let is_url = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/?=&+".contains(&byte));
    let is_readable = |(name, value): (&String, &Value)| match name.as_str() {
        "kid" | "typ" | "cty" | "x5t" | "x5t#S256" => value.is_string(),
        "jku" | "x5u" => value.as_str().is_some_and(|url| url.starts_with("http") && is_url(url)),
        "x5c" => value.as_array().is_some_and(|chain| chain.iter().all(Value::is_string)),
        "jwk" | "b64" | "enc" => false,
        _ => true,
    };
    let is_short = jwt.signed.find('.').is_some_and(|encoded| encoded <= HEADER_BYTES_MAX);
    if !is_short || !jwt.header.as_object().is_some_and(|header| header.iter().all(is_readable)) {
        return Err("the token's header is too long, or has a member that is not supported".into());
    }
    jwt.header.get("kid").map(drop).ok_or_else(|| "the token does not name its signing key (header kid)".into())
}

/// The provider's keys, and how long they are used without a refresh.
fn jwks(options: &Options<'_>) -> Result<(Jwks, i64), ConfigError> {
    let mut endpoint = options.endpoint("oauth.jwks.endpoint.uri", options.required("jwks.endpoint.uri")?);
    endpoint.bearer_file = options.text("server.bearer.token.location").map(str::to_owned);
    let bearer = options.text("server.bearer.token").map(|token| Secret::new(&format!("Bearer {token}")));
    endpoint.authorization = match options.text("client.id") {
        Some(_) if bearer.is_some() || endpoint.bearer_file.is_some() => {
            return Err(ConfigError("oauth.client.id and oauth.server.bearer.token cannot both be set".to_owned()));
        }
        // Strimzi sends Java's text for a missing secret.
        Some(id) => Some(basic(id, options.text("client.secret").unwrap_or("null"))),
        None => bearer,
    };

    let (refresh, expiry) =
        (options.seconds("jwks.refresh.seconds", 300)?, options.seconds("jwks.expiry.seconds", 360)?);
    if refresh == 0 || expiry < refresh.saturating_add(60) {
        return Err(ConfigError(
            "oauth.jwks.refresh.seconds must be positive, and at least 60 below oauth.jwks.expiry.seconds".to_owned(),
        ));
    }
    let mut jwks = Jwks::new(endpoint);
    jwks.refresh = Duration::from_secs(refresh.into());
    jwks.backoff_max = Duration::from_secs(options.seconds("jwks.refresh.min.pause.seconds", 1)?.into());
    jwks.is_needed_at_start = options.flag("fail.fast", true)?;
    jwks.select = if options.flag("jwks.ignore.key.use", false)? { select_of_any_use } else { select_for_signatures };
    Ok((jwks, i64::from(expiry) * 1000))
}

fn select_for_signatures(keys: &mut Vec<Value>) {
    keys.retain(|key| key["use"] == "sig");
    select_of_any_use(keys);
}

/// Keeps the last RSA or EC key of each id.
fn select_of_any_use(keys: &mut Vec<Value>) {
    let mut ids = BTreeSet::new();
    keys.reverse();
    keys.retain(|key| (key["kty"] == "RSA" || key["kty"] == "EC") && ids.insert(key["kid"].to_string()));
}

fn user_claims(options: &Options<'_>) -> Result<UserClaims, ConfigError> {
    let is_forced = options.flag("force.jsonpath.username.extraction", false)?;
    let mut claims = Vec::new();
    for (position, name) in ["username", "fallback.username"].into_iter().enumerate() {
        let (option, prefix) = (format!("{name}.claim"), options.text(&format!("{name}.prefix")));
        let Some(text) = options.text(&option).map(str::trim).filter(|text| !text.is_empty()) else {
            if prefix.is_some() {
                return Err(ConfigError(format!("oauth.{name}.prefix needs oauth.{option}")));
            }
            continue;
        };
        if claims.len() < position {
            return Err(ConfigError(format!("oauth.{option} needs oauth.username.claim")));
        }
        let is_path = is_forced || text.starts_with('[');
        let claim = if is_path {
            Claim::at(text).ok_or_else(|| unsupported(&option, ONLY_MEMBERS))?
        } else {
            Claim::named(text)
        };
        claims.push(UserClaim { claim, prefix: prefix.unwrap_or_default().to_owned(), is_trimmed: is_path });
    }
    if claims.is_empty() {
        claims.push(UserClaim { claim: Claim::named("sub"), prefix: String::new(), is_trimmed: false });
    }
    Ok(UserClaims(claims))
}
