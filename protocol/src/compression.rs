//! The codecs of record batches: gzip, snappy, lz4 and zstd, with bounded output.
//!
//! Decompression never trusts a declared size: the buffer grows with the real output, up to the caller's limit.
//! Compression writes the same framing as Kafka: snappy in xerial's framing with blocks of 32 KiB, lz4 as a frame of
//! independent 64 KiB blocks without checksums. Java rejects dependent blocks, so they are rejected here too. Source:
//! `org.apache.kafka.common.compress.*`, `org.xerial.snappy.Snappy{Input,Output}Stream`.

mod lz4_header;
mod zstd_contexts;

use std::io::{self, Read, Write};

use self::zstd_contexts::CONTEXTS;
use crate::bytes_at::i32_at;

const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
/// Magic, version and lowest compatible version.
const XERIAL_HEADER_BYTES: usize = 16;
const XERIAL_BLOCK_BYTES: usize = 32 * 1024;
/// The densest snappy element expands 3 bytes to 64, so no valid block declares a higher ratio.
const SNAPPY_RATIO_MAX: usize = 22;
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const LZ4_BLOCKS_ARE_INDEPENDENT: u8 = 1 << 5;
const LZ4_FAST: u32 = 0;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Minimum growth of the output buffer before a read.
const OUTPUT_STEP_BYTES: usize = 16 * 1024;
/// Maximum growth. The new bytes are zeroed first, so a larger step wastes time on bytes that are never filled.
const OUTPUT_STEP_BYTES_MAX: usize = 128 * 1024;

/// How the records of a batch are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Codec {
    #[default]
    None,
    Gzip,
    /// snappy, in xerial's framing.
    Snappy,
    /// The lz4 frame format.
    Lz4,
    /// Zstandard.
    Zstd,
}

impl Codec {
    /// Every codec, in the order of their ids.
    pub const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    /// The codec with this id in the attributes of a batch.
    pub fn from_id(id: u8) -> Option<Codec> {
        Codec::ALL.get(usize::from(id)).copied()
    }

    /// The codec with this name in `compression.type`. `None` for unknown names, and for `producer` and `uncompressed`,
    /// which name a policy.
    pub fn from_name(name: &str) -> Option<Codec> {
        Codec::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// The id in the attributes of a batch.
    pub fn id(self) -> u8 {
        self as u8
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }
}

/// A compression level, as the `compression.<codec>.level` configs give it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Level(Option<i32>);

impl Level {
    /// Kafka's default: gzip -1 (zlib's 6), lz4 9 (the fast compressor, not the ninth of the slow ones), zstd 3.
    pub const DEFAULT: Level = Level(None);

    /// The level with this number in the codec's own counting.
    pub fn new(level: i32) -> Level {
        Level(Some(level))
    }

    /// Whether `codec` has such a level: gzip -1 and 1 to 9, lz4 1 to 17, zstd -131072 to 22; the others ignore it.
    pub fn is_valid_for(self, codec: Codec) -> bool {
        match (codec, self.0) {
            (Codec::None | Codec::Snappy, _) | (_, None) => true,
            (Codec::Gzip, Some(level)) => level == -1 || (1..=9).contains(&level),
            (Codec::Lz4, Some(level)) => (1..=17).contains(&level),
            (Codec::Zstd, Some(level)) => (-131_072..=22).contains(&level),
        }
    }
}

impl Default for Level {
    fn default() -> Level {
        Level::DEFAULT
    }
}

/// Why bytes could not be compressed or decompressed.
#[derive(Debug, thiserror::Error)]
pub enum CompressionError {
    /// The stream is broken, truncated or not of this codec.
    #[error("undecodable {} data: {reason}", codec.name())]
    Corrupt {
        codec: Codec,
        /// The codec's error message.
        reason: String,
    },
    /// An lz4 frame is readable, but its content has another checksum or size than the frame declares.
    #[error("the content of the lz4 frame does not have the declared checksum or size")]
    WrongContent,
    /// The output exceeds the caller's limit.
    #[error("{} data decompresses to more than {max_output} bytes", codec.name())]
    TooLarge { codec: Codec, max_output: usize },
    /// The codec has no such level.
    #[error("{} has no compression level {level}", codec.name())]
    Level { codec: Codec, level: i32 },
    /// The encoder failed. It writes to memory, so only a lack of memory causes this.
    #[error("cannot compress with {}: {reason}", codec.name())]
    Encoder {
        codec: Codec,
        /// The codec's error message.
        reason: String,
    },
}

/// Decompress `input` into a new buffer.
///
/// # Errors
/// [`CompressionError`]: `TooLarge` beyond `max_output` bytes, else the stream is broken.
pub fn decompress(codec: Codec, input: &[u8], max_output: usize) -> Result<Vec<u8>, CompressionError> {
    let mut output = Vec::new();
    decompress_into(codec, input, max_output, &mut output)?;
    Ok(output)
}

/// Decompresses `input` into `output`, which is cleared first and keeps its capacity. After an error, `output` has the
/// bytes that were decompressed before it.
///
/// # Errors
/// [`CompressionError`]: `TooLarge` beyond `max_output` bytes, else the stream is broken.
pub fn decompress_into(
    codec: Codec,
    input: &[u8],
    max_output: usize,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    ignore_wrong_content(decompress_strictly_into(codec, input, max_output, output))
}

/// Kafka does not check an lz4 frame's content, so its logs may hold frames that fail the check.
fn ignore_wrong_content(result: Result<(), CompressionError>) -> Result<(), CompressionError> {
    if matches!(result, Err(CompressionError::WrongContent)) { Ok(()) } else { result }
}

/// As [`decompress_into`], for a producer's batch.
///
/// # Errors
/// Also `WrongContent`, because librdkafka could not consume such a batch. `output` is complete then.
pub fn decompress_strictly_into(
    codec: Codec,
    input: &[u8],
    max_output: usize,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    decompress_within(codec, input, &mut Limit { max_output, is_enough: &mut |_| false }, output)
}

/// As [`decompress_into`], but stops as soon as `is_enough` accepts the output so far. The rest of the stream is not
/// checked then. `is_enough` is called about once for each block of the codec; snappy without framing is one block.
///
/// # Errors
/// [`CompressionError`], as there.
pub fn decompress_until(
    codec: Codec,
    input: &[u8],
    max_output: usize,
    output: &mut Vec<u8>,
    mut is_enough: impl FnMut(&[u8]) -> bool,
) -> Result<(), CompressionError> {
    let mut has_enough = false;
    let is_enough = &mut |so_far: &[u8]| {
        has_enough = is_enough(so_far);
        has_enough
    };
    let result = decompress_within(codec, input, &mut Limit { max_output, is_enough }, output);
    if has_enough { Ok(()) } else { ignore_wrong_content(result) }
}

/// Ends a decompression early, with `TooLarge`.
struct Limit<'a> {
    max_output: usize,
    is_enough: &'a mut dyn FnMut(&[u8]) -> bool,
}

impl Limit<'_> {
    fn check(&mut self, codec: Codec, output: &[u8]) -> Result<(), CompressionError> {
        if output.len() > self.max_output || (self.is_enough)(output) {
            return Err(CompressionError::TooLarge { codec, max_output: self.max_output });
        }
        Ok(())
    }
}

fn decompress_within(
    codec: Codec,
    input: &[u8],
    limit: &mut Limit<'_>,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    output.clear();
    match codec {
        Codec::None if input.len() > limit.max_output => {
            Err(CompressionError::TooLarge { codec, max_output: limit.max_output })
        }
        Codec::None => {
            output.extend_from_slice(input);
            Ok(())
        }
        Codec::Gzip => gunzip(input, limit, output),
        Codec::Snappy => unsnappy(input, limit, output),
        Codec::Lz4 => read_lz4_frame(input, &[], limit, output),
        Codec::Zstd => unzstd(input, limit, output),
    }
}

/// As [`decompress_into`] for the inside of a message set of magic 0, whose lz4 frames mostly carry a wrong header
/// checksum.
///
/// # Errors
/// [`CompressionError`], as there.
pub fn decompress_of_magic_0_into(
    codec: Codec,
    input: &[u8],
    max_output: usize,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    if codec != Codec::Lz4 {
        return decompress_into(codec, input, max_output, output);
    }
    output.clear();
    ignore_wrong_content(lz4_header::unlz4_of_magic_0(
        input,
        &mut Limit { max_output, is_enough: &mut |_| false },
        output,
    ))
}

/// As [`compress`] at the default level for the inside of a message set of magic 0: lz4 frames get the header checksum
/// that the old clients expect.
///
/// # Errors
/// `Encoder` if the encoder fails.
pub fn compress_for_magic_0(codec: Codec, input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let mut output = compress(codec, Level::DEFAULT, input)?;
    if codec == Codec::Lz4 {
        lz4_header::break_header_checksum(&mut output);
    }
    Ok(output)
}

/// Compress `input`.
///
/// # Errors
/// `Level` if the codec has no such level, `Encoder` if it fails.
pub fn compress(codec: Codec, level: Level, input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    if let Level(Some(level)) = level
        && !Level::new(level).is_valid_for(codec)
    {
        return Err(CompressionError::Level { codec, level });
    }
    let encoder = |error: io::Error| CompressionError::Encoder { codec, reason: error.to_string() };
    match codec {
        Codec::None => Ok(input.to_vec()),
        Codec::Gzip => {
            let level = match level.0 {
                None | Some(-1) => flate2::Compression::default(),
                // Level 1 of zlib-rs has only fixed Huffman codes, and enlarges random data. Its level 2 is like zlib's 1.
                Some(level) => flate2::Compression::new(level.max(2) as u32),
            };
            let mut gzip = flate2::write::GzEncoder::new(Vec::with_capacity(input.len() / 2), level);
            gzip.write_all(input).map_err(encoder)?;
            gzip.finish().map_err(encoder)
        }
        Codec::Snappy => snappy(input),
        Codec::Lz4 => {
            let level = match level.0 {
                // Kafka takes its own default of 9 for "the fast compressor".
                None | Some(9) => LZ4_FAST,
                Some(level) => level as u32,
            };
            let mut lz4 = lz4::EncoderBuilder::new()
                .level(level)
                .block_size(lz4::BlockSize::Max64KB)
                .block_mode(lz4::BlockMode::Independent)
                .checksum(lz4::ContentChecksum::NoChecksum)
                .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                .build(Vec::with_capacity(input.len() / 2))
                .map_err(encoder)?;
            lz4.write_all(input).map_err(encoder)?;
            let (output, finished) = lz4.finish();
            finished.map_err(encoder)?;
            Ok(output)
        }
        Codec::Zstd => CONTEXTS.compress(level.0.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL), input).map_err(encoder),
    }
}

/// Reads `source` to its end. The buffer grows with the real output, never with a declared size, and at most doubles in
/// a step.
fn read_bounded(
    codec: Codec,
    mut source: impl Read,
    limit: &mut Limit<'_>,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    let mut filled = output.len();
    let result = loop {
        if filled == output.len() {
            // One byte above the bound tells "exactly full" from "too large".
            let new_len = filled + filled.clamp(OUTPUT_STEP_BYTES, OUTPUT_STEP_BYTES_MAX);
            output.resize(new_len.min(limit.max_output.saturating_add(1)), 0);
        }
        match source.read(output.get_mut(filled..).unwrap_or_default()) {
            Ok(0) => break Ok(()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => break Err(corrupt(codec, &error)),
        }
        if let Err(error) = limit.check(codec, output.get(..filled).unwrap_or_default()) {
            break Err(error);
        }
    };
    output.truncate(filled.min(limit.max_output));
    result
}

fn corrupt(codec: Codec, error: &io::Error) -> CompressionError {
    CompressionError::Corrupt { codec, reason: error.to_string() }
}

/// Concatenated gzip members are one stream, and bytes after the last one are ignored, as in `GZIPInputStream`.
fn gunzip(mut input: &[u8], limit: &mut Limit<'_>, output: &mut Vec<u8>) -> Result<(), CompressionError> {
    loop {
        let mut member = flate2::bufread::GzDecoder::new(input);
        read_bounded(Codec::Gzip, &mut member, limit, output)?;
        input = member.into_inner();
        if !input.starts_with(&GZIP_MAGIC) {
            return Ok(());
        }
    }
}

/// Decompress a frame that comes in two pieces, the first of which holds its header.
fn read_lz4_frame(
    header: &[u8],
    rest: &[u8],
    limit: &mut Limit<'_>,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    let result = decode_lz4_frame(header, rest, limit, output);
    if let Err(CompressionError::Corrupt { .. }) = result
        && let Some((lenient, blocks)) = lz4_header::without_content_checks(header)
    {
        output.clear();
        decode_lz4_frame(&lenient, blocks.chain(rest), limit, output)?;
        return Err(CompressionError::WrongContent);
    }
    result
}

fn decode_lz4_frame(
    header: &[u8],
    rest: impl Read,
    limit: &mut Limit<'_>,
    output: &mut Vec<u8>,
) -> Result<(), CompressionError> {
    let codec = Codec::Lz4;
    let broken = |reason: &str| CompressionError::Corrupt { codec, reason: reason.to_owned() };
    if !header.starts_with(&LZ4_MAGIC) {
        return Err(broken("not an lz4 frame"));
    }
    let flags = header.get(4).copied().unwrap_or_default();
    if flags & LZ4_BLOCKS_ARE_INDEPENDENT == 0 {
        return Err(broken("Dependent block stream is unsupported"));
    }
    let mut frame = lz4::Decoder::new(header.chain(rest)).map_err(|error| corrupt(codec, &error))?;
    read_bounded(codec, &mut frame, limit, output)?;
    frame.finish().1.map_err(|_| broken("the frame has no end mark"))
}

/// No frame at all is an empty stream, as for `ZstdInputStream`.
fn unzstd(input: &[u8], limit: &mut Limit<'_>, output: &mut Vec<u8>) -> Result<(), CompressionError> {
    if input.is_empty() {
        return Ok(());
    }
    let result = CONTEXTS.decompress(input, |frames| read_bounded(Codec::Zstd, frames, limit, output));
    result.map_err(|error| corrupt(Codec::Zstd, &error))?
}

fn snappy(input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let mut encoder = snap::raw::Encoder::new();
    let mut output = Vec::with_capacity(XERIAL_HEADER_BYTES + input.len() / 2);
    output.extend_from_slice(XERIAL_MAGIC);
    output.extend_from_slice(&1_i32.to_be_bytes());
    output.extend_from_slice(&1_i32.to_be_bytes());
    for block in input.chunks(XERIAL_BLOCK_BYTES) {
        let length_at = output.len();
        output.resize(length_at + 4 + snap::raw::max_compress_len(block.len()), 0);
        let (_, free) = output.split_at_mut(length_at + 4);
        let length = encoder
            .compress(block, free)
            .map_err(|error| CompressionError::Encoder { codec: Codec::Snappy, reason: error.to_string() })?;
        output[length_at..length_at + 4].copy_from_slice(&(length as i32).to_be_bytes());
        output.truncate(length_at + 4 + length);
    }
    Ok(output)
}

fn unsnappy(mut input: &[u8], limit: &mut Limit<'_>, output: &mut Vec<u8>) -> Result<(), CompressionError> {
    if !input.starts_with(XERIAL_MAGIC) {
        return unsnappy_block(input, limit, output);
    }
    let broken = |reason: &str| CompressionError::Corrupt { codec: Codec::Snappy, reason: reason.to_owned() };
    while !input.is_empty() {
        // A stream may be several streams one after the other, each with a header.
        if input.starts_with(XERIAL_MAGIC) {
            input = input.get(XERIAL_HEADER_BYTES..).ok_or_else(|| broken("the stream's header is truncated"))?;
            continue;
        }
        // Fewer bytes than a length end the stream, as in `SnappyInputStream.hasNextChunk`.
        let Some(length) = i32_at(input, 0) else { return Ok(()) };
        let length = usize::try_from(length).map_err(|_| broken("a block's length is negative"))?;
        let rest = input.get(4..).unwrap_or_default();
        let (block, rest) = rest.split_at_checked(length).ok_or_else(|| broken("a block is truncated"))?;
        unsnappy_block(block, limit, output)?;
        input = rest;
    }
    Ok(())
}

fn unsnappy_block(block: &[u8], limit: &mut Limit<'_>, output: &mut Vec<u8>) -> Result<(), CompressionError> {
    let codec = Codec::Snappy;
    let broken = |error: snap::Error| CompressionError::Corrupt { codec, reason: error.to_string() };
    let length = snap::raw::decompress_len(block).map_err(broken)?;
    let filled = output.len();
    if length > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        let reason =
            format!("a block of {} bytes declares an impossible uncompressed size of {length} bytes", block.len());
        return Err(CompressionError::Corrupt { codec, reason });
    }
    if length > limit.max_output.saturating_sub(filled) {
        return Err(CompressionError::TooLarge { codec, max_output: limit.max_output });
    }
    output.resize(filled + length, 0);
    let decompressed = snap::raw::Decoder::new().decompress(block, output.get_mut(filled..).unwrap_or_default());
    match decompressed {
        Ok(count) => {
            output.truncate(filled + count);
            limit.check(codec, output)
        }
        Err(error) => {
            output.truncate(filled);
            Err(broken(error))
        }
    }
}

#[cfg(test)]
mod tests;
