//! JKS, the keystore format of Java 8. Numbers are big-endian.
//!
//! ```text
//! file         magic, u32 version (2), u32 count, entries, SHA-1 of password + "Mighty Aphrodite" + all before
//! entry        u32 tag, text alias, u64 time; tag 1: bytes key, u32 count, certificates; tag 2: certificate
//! certificate  text "X.509", bytes
//! text, bytes  a u16 or u32 length, then the content
//! ```

use ring::digest::{Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN, digest};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Certificates, KeyEntry, der};
use crate::Error;

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const VERSION: usize = 2;
const KEY_TAG: usize = 1;
const CERTIFICATE_TAG: usize = 2;

struct Entry<'a> {
    protected_key: Option<&'a [u8]>,
    chain: Certificates,
}

pub(super) fn keys(bytes: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<Vec<KeyEntry>, Error> {
    let key_password = key_password.or(password).unwrap_or_default();
    let mut keys = Vec::new();
    for Entry { protected_key, chain } in entries(bytes, password)? {
        let Some(protected) = protected_key else { continue };
        let key = recover(protected, key_password).ok_or("Cannot recover key: check ssl.key.password")?;
        keys.push(KeyEntry { key: PrivateKeyDer::Pkcs8(key.into()), chain });
    }
    Ok(keys)
}

pub(super) fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Certificates, Error> {
    Ok(entries(bytes, password)?.into_iter().filter_map(|entry| entry.chain.into_iter().next()).collect())
}

/// Without a password the checksum is not verified, as in Java.
fn entries<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, Error> {
    let invalid = "Invalid keystore format";
    let (content, checksum) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().ok_or(invalid)?;
    if password.is_some_and(|password| hash(password, &[b"Mighty Aphrodite", content].concat()).as_ref() != checksum) {
        return Err("Keystore was tampered with, or password was incorrect".into());
    }
    Ok(Reader(content).entries().ok_or(invalid)?)
}

/// A protected key is a salt, the key XOR a chain of hashes of the salt, and a hash of the key.
fn recover(protected: &[u8], password: &str) -> Option<Vec<u8>> {
    let (salt, rest) = der::field(protected, 1)?.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mut key = Vec::with_capacity(encrypted.len());
    let mut mask = hash(password, salt);
    for block in encrypted.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(mask.as_ref()).map(|(byte, mask)| byte ^ mask));
        mask = hash(password, mask.as_ref());
    }
    (hash(password, &key).as_ref() == checksum).then_some(key)
}

fn hash(password: &str, bytes: &[u8]) -> Digest {
    let mut input: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    input.extend(bytes);
    digest(&SHA1_FOR_LEGACY_USE_ONLY, &input)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Vec<Entry<'a>>> {
        self.take(MAGIC.len())?;
        (self.number(4)? == VERSION).then_some(())?;
        (0..self.number(4)?).map(|_| self.entry()).collect()
    }

    fn entry(&mut self) -> Option<Entry<'a>> {
        let (tag, _alias, _time) = (self.number(4)?, self.sized(2)?, self.take(8)?);
        let (protected_key, count) = match tag {
            KEY_TAG => (Some(self.sized(4)?), self.number(4)?),
            CERTIFICATE_TAG => (None, 1),
            _ => return None,
        };
        Some(Entry { protected_key, chain: (0..count).map(|_| self.certificate()).collect::<Option<_>>()? })
    }

    fn certificate(&mut self) -> Option<CertificateDer<'static>> {
        let _kind = self.sized(2)?;
        Some(self.sized(4)?.to_vec().into())
    }

    fn sized(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }

    fn number(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }
}
