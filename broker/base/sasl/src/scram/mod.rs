//! SCRAM (RFC 5802, RFC 7677), and Kafka's delegation tokens, which use it (KIP-48).
//!
//! ```text
//! client: n,,n=<user>,r=<client nonce>[,tokenauth=true]
//! server: r=<client nonce><server nonce>,s=<salt>,i=<iterations>
//! client: c=biws,r=<both nonces>,p=<proof>
//! server: v=<signature>
//! ```
//!
//! As in Kafka there is no channel binding, and passwords are not normalised.

pub(crate) mod client;
pub(crate) mod server;
pub(crate) mod token_credentials;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::rand::SystemRandom;

/// A nonce or a salt: 144 random bits as text.
pub fn random_text() -> String {
    let random = ring::rand::generate::<[u8; 18]>(&SystemRandom::new());
    BASE64_URL_SAFE_NO_PAD.encode(random.expect("the operating system has random bytes").expose())
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

/// The values of the attributes with which a message must begin, given with their `=`.
fn attributes<'a, const N: usize>(message: &'a str, names: [&str; N]) -> Option<[&'a str; N]> {
    let values = message.split(',').zip(names).map_while(|(attribute, name)| attribute.strip_prefix(name));
    values.collect::<Vec<_>>().try_into().ok()
}
