//! PEM. Line breaks are optional, because a value of a properties file has lost them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::{Certificates, KeyEntry, pkcs12};
use crate::Error;

pub(super) fn keys(text: &str, password: Option<&str>) -> Result<Vec<KeyEntry>, Error> {
    let keys: Vec<_> = blocks(text).filter(|(label, _)| label.ends_with("PRIVATE KEY")).collect();
    let key = match keys[..] {
        [] => return Err("No matching PRIVATE KEY entries in PEM file".into()),
        [("ENCRYPTED PRIVATE KEY", body)] => {
            let password = password.ok_or("the private key is encrypted, and ssl.key.password is not set")?;
            pkcs12::decrypt_key(&decode(body)?, password)?
        }
        [(_, body)] if body.contains("DEK-Info:") => {
            return Err("the private key is not in PKCS#8 format; `openssl pkcs8 -topk8` converts it".into());
        }
        [(_, body)] => PrivateKeyDer::try_from(decode(body)?)?,
        _ => return Err(format!("Expected one private key, but found {}", keys.len()).into()),
    };
    Ok(vec![KeyEntry { key, chain: certificates(text)? }])
}

/// Returns the certificates in the text. Fails if there is none.
pub(super) fn certificates(text: &str) -> Result<Certificates, Error> {
    let bodies = blocks(text).filter(|(label, _)| label.ends_with("CERTIFICATE"));
    let found = bodies.map(|(_, body)| Ok(decode(body)?.into())).collect::<Result<Certificates, Error>>()?;
    if found.is_empty() { Err("No matching CERTIFICATE entries in PEM file".into()) } else { Ok(found) }
}

/// The label and the body of each block. One without its end has no body: the file may be half written.
fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("-BEGIN").skip(1).filter_map(|block| {
        let (label, rest) = block.split_once('-')?;
        Some((label.trim(), rest.split_once("-END").map_or("", |(body, _)| body.trim_matches('-'))))
    })
}

fn decode(body: &str) -> Result<Vec<u8>, Error> {
    let bytes = STANDARD.decode(body.split_whitespace().collect::<String>()).ok().filter(|bytes| !bytes.is_empty());
    bytes.ok_or_else(|| "a PEM block is corrupt".into())
}
