//! Checks the encoding of one certificate against the grammar of RFC 5280 (appendix A).
//!
//! x509-parser is more lenient than Java. It ignores the class of a tag, and stops without an error at a field that it
//! cannot read. A subject would then lose its last parts, and a client would get another principal.
//!
//! A fault is the rest of a sentence that begins with "it" or "its issuer".

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

use self::Shape::{Anything, Bits, Either, Fields, Id, Integer, List, Opaque, Optional};
use super::path::require;
use crate::names;
use crate::stores::der::{self, BIT_STRING, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE};

/// The grammar of one value. A `u8` is its first byte: the tag with its class.
pub(super) enum Shape {
    Anything,
    /// The content is not checked.
    Opaque(u8),
    /// An object identifier.
    Id,
    /// A bit string with at most this many unused bits.
    Bits(u8),
    /// An integer of at most this many bytes.
    Integer(u8, usize),
    Fields(u8, &'static [Shape]),
    /// A field that may be absent.
    Optional(&'static Shape),
    /// At least this many values of one shape.
    List(u8, usize, &'static Shape),
    Either(&'static [Shape]),
}

const SET: u8 = 0x31;
const BOOLEAN: Shape = Opaque(0x01);
const NULL: Shape = Fields(0x05, &[]);
/// Java reads these into an `int`.
const COUNT: Shape = Integer(INTEGER, 4);
const TIME: Shape = Either(&[Opaque(0x17), Opaque(0x18)]);
const NAME: Shape = List(SEQUENCE, 0, &List(SET, 1, &Fields(SEQUENCE, &[Id, Anything])));
const GENERAL_NAME: Shape = Either(&[
    Opaque(0xa0),          // otherName
    Opaque(0x81),          // rfc822Name
    Opaque(0x82),          // dNSName
    Fields(0xa4, &[NAME]), // directoryName
    Opaque(0xa5),          // ediPartyName
    Opaque(0x86),          // uniformResourceIdentifier
    Opaque(0x87),          // iPAddress
    Opaque(0x88),          // registeredID
]);
/// A subtree with a `minimum` or a `maximum` is refused, as in Java.
const SUBTREE: Shape = Fields(SEQUENCE, &[GENERAL_NAME]);
const POLICY: Shape = Fields(SEQUENCE, &[Id, Optional(&List(SEQUENCE, 1, &Fields(SEQUENCE, &[Id, Anything])))]);
const EXTENSION: Shape = Fields(SEQUENCE, &[Id, Optional(&BOOLEAN), Opaque(OCTET_STRING)]);

const SIGNED_PART: Shape = Fields(
    SEQUENCE,
    &[
        Optional(&Fields(0xa0, &[COUNT])),                                     // version
        Integer(INTEGER, usize::MAX),                                          // serialNumber
        Fields(SEQUENCE, &[Id, Optional(&Either(&[NULL, Opaque(SEQUENCE)]))]), // signature
        NAME,                                                                  // issuer
        Fields(SEQUENCE, &[TIME, TIME]),                                       // validity
        NAME,                                                                  // subject
        Fields(SEQUENCE, &[Fields(SEQUENCE, &[Id, Optional(&Either(&[NULL, Id]))]), Bits(0)]), // key
        Optional(&Opaque(0x81)),                                               // issuerUniqueID
        Optional(&Opaque(0x82)),                                               // subjectUniqueID
        Optional(&Fields(0xa3, &[List(SEQUENCE, 0, &EXTENSION)])),             // extensions
    ],
);

/// The extensions that the rules read. Only these may be critical.
const KNOWN_EXTENSIONS: [(&str, Shape); 9] = [
    // keyUsage
    ("2.5.29.15", Bits(7)),
    // subjectAltName
    ("2.5.29.17", List(SEQUENCE, 0, &GENERAL_NAME)),
    // basicConstraints
    ("2.5.29.19", Fields(SEQUENCE, &[Optional(&BOOLEAN), Optional(&COUNT)])),
    // nameConstraints
    ("2.5.29.30", NAME_CONSTRAINTS),
    // certificatePolicies
    ("2.5.29.32", List(SEQUENCE, 0, &POLICY)),
    // policyMappings
    ("2.5.29.33", List(SEQUENCE, 0, &Fields(SEQUENCE, &[Id, Id]))),
    // policyConstraints
    ("2.5.29.36", Fields(SEQUENCE, &[Optional(&Integer(0x80, 4)), Optional(&Integer(0x81, 4))])),
    // extendedKeyUsage
    ("2.5.29.37", List(SEQUENCE, 0, &Id)),
    // inhibitAnyPolicy
    ("2.5.29.54", COUNT),
];
pub(super) const NAME_CONSTRAINTS: Shape =
    Fields(SEQUENCE, &[Optional(&List(0xa0, 1, &SUBTREE)), Optional(&List(0xa1, 1, &SUBTREE))]);
const NETSCAPE_CERTIFICATE_TYPE: &str = "2.16.840.1.113730.1.1";

pub(super) fn check(certificate: &X509Certificate<'_>) -> Result<(), String> {
    let all = certificate.extensions();
    let has_version = certificate.version() == X509Version::V3 || certificate.version().0 < 2 && all.is_empty();
    let is_consistent = encode(certificate).is_some_and(|encoded| encoded == certificate.as_raw());
    require(has_version && is_consistent && certificate.extensions_map().is_ok(), "is malformed")?;
    require(SIGNED_PART.describes(certificate.tbs_certificate.as_ref()), "is malformed")?;
    require(certificate.issuer().iter().next().is_some(), "has no issuer")?;

    for extension in all {
        let id = names::dotted(&extension.oid);
        let shape = KNOWN_EXTENSIONS.iter().find(|(known, _)| *known == id).map(|(_, shape)| shape);
        if extension.critical && shape.is_none() {
            return Err(format!("has the critical extension {id}, which is not supported"));
        }
        let shape = shape.or((id == NETSCAPE_CERTIFICATE_TYPE).then_some(&Bits(7)));
        if shape
            .is_some_and(|shape| !shape.describes(extension.value) || extension.parsed_extension().error().is_some())
        {
            return Err(format!("has the extension {id} in a form that cannot be read"));
        }
    }

    let alternative_names = names::alternative_names(certificate);
    let are_critical = certificate.subject_alternative_name().ok().flatten().is_some_and(|names| names.critical);
    let are_well_formed = !alternative_names.is_empty() && alternative_names.iter().all(names::is_well_formed);
    require(!are_critical || are_well_formed, "has a malformed subjectAltName")?;
    let has_name = certificate.subject().iter().next().is_some() || are_critical;
    require(has_name, "has neither a subject nor a critical subjectAltName")
}

/// Encodes the certificate again from its signed part and its signature. x509-parser does not check the other bytes.
fn encode(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let signed = certificate.tbs_certificate.as_ref();
    // The algorithm is the first sequence, after the optional version and the serial number.
    let fields = der::values(der::values(signed)?.first()?.data)?;
    let algorithm = fields.iter().find(|field| field.tag() == Tag::Sequence)?.data;
    let signature = der::value(BIT_STRING, &[&[0], &certificate.signature_value.data]);
    Some(der::value(SEQUENCE, &[signed, &der::value(SEQUENCE, &[algorithm]), &signature]))
}

impl Shape {
    /// Whether the bytes are exactly one value of this shape.
    pub(super) fn describes(&self, bytes: &[u8]) -> bool {
        matches!(der::values(bytes).as_deref(), Some([value]) if self.fits(value))
    }

    fn fits(&self, value: &Any<'_>) -> bool {
        let (found, data) = (der::identifier(value), value.data);
        let content = |tag| (found == tag).then(|| der::values(data)).flatten();
        match *self {
            // Java reads no tag of several bytes.
            Anything => found & 0x1f != 0x1f,
            Opaque(tag) => found == tag,
            // Each number ends in a byte without the high bit, and has no padding before it.
            Id => {
                let mut numbers = data.split_inclusive(|byte| *byte < 0x80);
                found == OBJECT_ID && data.last().is_some_and(|byte| *byte < 0x80) && numbers.all(|it| it[0] != 0x80)
            }
            Bits(unused_max) => found == BIT_STRING && data.first().is_some_and(|unused| *unused <= unused_max),
            Integer(tag, bytes_max) => found == tag && (1..=bytes_max).contains(&data.len()),
            Fields(tag, fields) => content(tag).is_some_and(|values| {
                let mut values = values.iter().peekable();
                let is_met =
                    |field: &Shape| values.next_if(|it| field.fits(it)).is_some() || matches!(field, Optional(_));
                fields.iter().all(is_met) && values.next().is_none()
            }),
            Optional(shape) => shape.fits(value),
            List(tag, count_min, shape) => {
                content(tag).is_some_and(|values| values.len() >= count_min && values.iter().all(|it| shape.fits(it)))
            }
            Either(shapes) => shapes.iter().any(|shape| shape.fits(value)),
        }
    }
}
