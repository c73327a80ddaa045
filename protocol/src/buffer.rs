//! Sizes a buffer that a read will fill.

/// Does what `buffer.resize(len, 0)` does, at the speed of a copy.
///
/// The release build shares one `Vec::<u8>::resize` among its crates. It is optimised for size and writes single bytes, which
/// costs about 2 s of CPU time for each GB.
pub fn resize(buffer: &mut Vec<u8>, len: usize) {
    static ZEROS: [u8; 4096] = [0; 4096];

    buffer.truncate(len);
    buffer.reserve(len - buffer.len());
    while buffer.len() < len {
        buffer.extend_from_slice(&ZEROS[..ZEROS.len().min(len - buffer.len())]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_keeps_its_bytes_and_grows_by_zeros() {
        for len in [0, 2, 3, 4, 4098, 4099, 4100, 20_000] {
            let (mut buffer, mut expected) = (vec![1, 2, 3], vec![1, 2, 3]);
            resize(&mut buffer, len);
            expected.resize(len, 0);
            assert_eq!(buffer, expected);
        }
    }
}
