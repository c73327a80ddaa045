//! Reads the unencrypted parts of a client's first token: an AP-REQ (RFC 4120, 5.5.1) after the header of RFC 4121.

use super::library::KERBEROS;

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;

/// The ciphers of the ticket and of its session key. `None` if the token is not an AP-REQ, so that a client cannot reach
/// the library's other mechanisms.
pub(super) fn ciphers(token: &[u8]) -> Option<[&[u8]; 2]> {
    let header = [&[6, KERBEROS.len() as u8], KERBEROS, &[1, 0]].concat();
    let request = at(first(token).filter(|(tag, ..)| *tag == 0x60)?.1.strip_prefix(&header[..])?, &[0x6e, SEQUENCE])?;
    let [ticket, authenticator] = [at(request, &[0xa3, 0x61, SEQUENCE, 0xa3])?, at(request, &[0xa4])?];
    Some([at(ticket, &[SEQUENCE, 0xa0, INTEGER])?, at(authenticator, &[SEQUENCE, 0xa0, INTEGER])?])
}

/// Whether a cipher is AES or Camellia.
pub(super) fn is_strong(cipher: &[u8]) -> bool {
    matches!(cipher, [17..=20 | 25 | 26])
}

/// Descends into the values with these tags.
fn at<'a>(bytes: &'a [u8], tags: &[u8]) -> Option<&'a [u8]> {
    tags.iter().try_fold(bytes, |bytes, wanted| {
        let mut values = std::iter::successors(first(bytes), |(_, _, rest)| first(rest));
        values.find(|(tag, ..)| tag == wanted).map(|(_, content, _)| content)
    })
}

/// The tag and the content of the first DER value, and the bytes after it.
fn first(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (length, rest) = match bytes.get(1..)? {
        [short @ ..=0x7f, rest @ ..] => (usize::from(*short), rest),
        [long @ 0x81..=0x84, rest @ ..] => {
            let (digits, rest) = rest.split_at_checked(usize::from(long - 0x80))?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length).map(|(content, rest)| (bytes[0], content, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inside(tags: &[u8], content: &[u8]) -> Vec<u8> {
        tags.iter().rev().fold(content.to_vec(), |inner, tag| [&[*tag, 0x81, inner.len() as u8][..], &inner].concat())
    }

    #[test]
    fn only_a_kerberos_request_reaches_the_library() {
        let ticket = inside(&[0xa3, 0x61, SEQUENCE, 0xa3, SEQUENCE, 0xa0, INTEGER], &[18]);
        let fields = [inside(&[0xa0, INTEGER], &[5]), ticket, inside(&[0xa4, SEQUENCE, 0xa0, INTEGER], &[23])].concat();
        let request = inside(&[0x6e, SEQUENCE], &fields);
        let token = |oid: &[u8], kind| inside(&[0x60], &[&[6, oid.len() as u8], oid, &[kind, 0], &request].concat());

        let whole = token(KERBEROS, 1);
        assert_eq!(ciphers(&whole).map(|both| both.map(is_strong)), Some([true, false]));
        assert!((0..whole.len()).all(|length| ciphers(&whole[..length]).is_none()));
        assert!(ciphers(&token(b"\x2b\x06\x01\x05\x05\x02", 1)).is_none() && ciphers(&token(KERBEROS, 2)).is_none());
    }
}
