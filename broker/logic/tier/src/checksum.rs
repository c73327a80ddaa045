//! The checksum of a chunk, derived from the checksums of its batches.
//!
//! A CRC is a remainder of polynomials over GF(2), with x⁰ in the highest bit. The CRC of two parts is that of the first
//! times x to the power of the second's length in bits, plus that of the second.

use milena_protocol::checksum::append;
use milena_protocol::record_batch::batches;

/// Castagnoli's polynomial without x³².
const POLYNOMIAL: u32 = 0x82F6_3B78;
const X_TO_THE_EIGHTH: u32 = 1 << (31 - 8);
/// A smaller batch is read again, which takes about as long as the multiplications.
const DERIVED_BYTES_MIN: usize = 64 << 10;

/// The CRC-32C of `chunk`, if its batches have the right checksums.
pub(crate) fn of_verified(chunk: &[u8]) -> u32 {
    let (mut crc, mut done, mut walk) = (0, 0, batches(chunk));
    while let Some(batch) = walk.next() {
        let Some(batch) = batch.ok().filter(|batch| batch.bytes().len() >= DERIVED_BYTES_MIN) else { continue };
        let (end, covered) = (walk.position(), batch.checksummed_bytes().len());
        crc = shift(append(crc, &chunk[done..end - covered]), covered) ^ batch.header().crc;
        done = end;
    }
    append(crc, &chunk[done..])
}

/// Multiplies `crc` by x to the power of `8 * bytes`.
fn shift(mut crc: u32, mut bytes: usize) -> u32 {
    let mut factor = X_TO_THE_EIGHTH;
    while bytes > 0 {
        if bytes & 1 == 1 {
            crc = multiply(crc, factor);
        }
        (factor, bytes) = (multiply(factor, factor), bytes >> 1);
    }
    crc
}

fn multiply(left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    for bit in (0..32).rev() {
        product ^= ((left >> bit) & 1) * right;
        right = (right >> 1) ^ ((right & 1) * POLYNOMIAL);
    }
    product
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::BatchBuilder;

    use super::*;

    fn batch(value_bytes: usize) -> Vec<u8> {
        let (mut builder, value) = (BatchBuilder::new(), vec![1_u8; value_bytes]);
        builder.append(0, None, Some(value.as_slice()), []);
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn the_derived_checksum_is_that_of_the_bytes() {
        let batches = [DERIVED_BYTES_MIN, 1, 2, 100_001, 1_000_000, 3].map(batch);
        for range in [0..1, 1..3, 1..5, 0..6] {
            let chunk = batches[range.clone()].concat();
            assert_eq!(of_verified(&chunk), crc32c::crc32c(&chunk), "{range:?}");
        }
    }
}
