//! The CRC-32C of records, with the processor's instruction where it has one.
//!
//! On arm64 the crate `crc32c` does not enable the instruction in its loop, so it calls a function for every eight bytes.
//! That is good enough for small inputs elsewhere, but every produced byte passes through here.

/// The CRC-32C (Castagnoli) of `bytes`.
pub fn crc32c(bytes: &[u8]) -> u32 {
    append(0, bytes)
}

/// Continues the checksum `crc` over `bytes`.
#[cfg_attr(target_arch = "aarch64", expect(unsafe_code, reason = "the instruction is detected at run time"))]
pub fn append(crc: u32, bytes: &[u8]) -> u32 {
    #[cfg(target_arch = "aarch64")]
    if std::arch::is_aarch64_feature_detected!("crc") {
        // SAFETY: the processor has the feature that the function enables.
        return unsafe { on_arm64(crc, bytes) };
    }
    crc32c::crc32c_append(crc, bytes)
}

#[cfg(target_arch = "aarch64")]
#[target_feature(enable = "crc")]
fn on_arm64(crc: u32, bytes: &[u8]) -> u32 {
    use std::arch::aarch64::{__crc32cb, __crc32cd};

    let (blocks, rest) = bytes.as_chunks::<64>();
    let (words, rest) = rest.as_chunks::<8>();
    let mut crc = !crc;
    // The compiler unrolls the words of a block.
    for block in blocks {
        for word in block.as_chunks::<8>().0 {
            crc = __crc32cd(crc, u64::from_le_bytes(*word));
        }
    }
    for word in words {
        crc = __crc32cd(crc, u64::from_le_bytes(*word));
    }
    for byte in rest {
        crc = __crc32cb(crc, *byte);
    }
    !crc
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_the_standard_at_every_length_and_alignment() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(append(crc32c(b"1234"), b"56789"), 0xE306_9283);
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        for part in (0..8).flat_map(|start| (start..bytes.len()).map(move |end| start..end)) {
            assert_eq!(crc32c(&bytes[part.clone()]), crc32c::crc32c(&bytes[part]));
        }
    }
}
