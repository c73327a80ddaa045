//! Reuses zstd contexts, because creating one costs more than compressing a small batch.
//!
//! All threads share a few contexts, so the retained memory does not grow with the number of threads. A thread never
//! waits for a context: if all are in use, it creates a temporary one.

use std::io::{self, Read};
use std::sync::Mutex;

use zstd::zstd_safe::{self, CCtx, DCtx, DParameter, ResetDirective};

/// Maximum number of retained contexts for each direction.
const CONTEXTS_MAX: usize = 8;
/// Maximum size of a retained context. A decoder needs 2.5 MiB for Java's frames of the default level.
const CONTEXT_BYTES_MAX: usize = 3 * 1024 * 1024;
/// zstd's own default limit, which Java's decoder has too: a window of 128 MiB.
const WINDOW_LOG_MAX: u32 = 27;
/// The bit in a frame header's descriptor which says that the window is the whole content.
const SINGLE_SEGMENT: u8 = 1 << 5;

pub(super) static CONTEXTS: Contexts = Contexts::new();

pub(super) struct Contexts {
    encoders: Slots<CCtx<'static>>,
    decoders: Slots<(Window, DCtx<'static>)>,
}

impl Contexts {
    const fn new() -> Self {
        Self { encoders: Slots::new(), decoders: Slots::new() }
    }

    /// Compresses `input` into one frame. zstd resets the context first, and uses no earlier parameter.
    pub(super) fn compress(&self, level: i32, input: &[u8]) -> io::Result<Vec<u8>> {
        self.encoders.with(|slot| {
            let mut context = slot.take().or_else(CCtx::try_create).ok_or(io::ErrorKind::OutOfMemory)?;
            let mut output = Vec::with_capacity(zstd_safe::compress_bound(input.len()));
            context.compress(&mut output, input, level).map_err(failure)?;
            if context.sizeof() <= CONTEXT_BYTES_MAX {
                *slot = Some(context);
            }
            Ok(output)
        })
    }

    /// Calls `read` with the content of the frames in `input`. zstd reserves the window that a frame declares, but
    /// touches only as much of it as it produces.
    pub(super) fn decompress<T>(&self, input: &[u8], read: impl FnOnce(&mut dyn Read) -> T) -> io::Result<T> {
        let window = Window::of_only_frame(input);
        self.decoders.with(|slot| {
            let mut context = match slot.take() {
                Some((last_window, context)) if Some(last_window) == window => context,
                _ => DCtx::try_create().ok_or(io::ErrorKind::OutOfMemory)?,
            };
            // The last use may have ended in the middle of a frame.
            context.reset(ResetDirective::SessionOnly).map_err(failure)?;
            context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).map_err(failure)?;
            let result = read(&mut zstd::stream::read::Decoder::with_context(input, &mut context));
            if context.sizeof() <= CONTEXT_BYTES_MAX {
                *slot = window.map(|window| (window, context));
            }
            Ok(result)
        })
    }
}

/// The window that a frame declares. A decoder is reused only for the same window: with the larger buffer of an earlier
/// frame, it would accept references beyond the window, which a consumer cannot resolve.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Window {
    WholeContent,
    Descriptor(u8),
}

impl Window {
    /// `None` unless `input` is exactly one frame.
    fn of_only_frame(input: &[u8]) -> Option<Self> {
        let &[_, _, _, _, flags, descriptor, ..] = input else { return None };
        let window = if flags & SINGLE_SEGMENT == 0 { Self::Descriptor(descriptor) } else { Self::WholeContent };
        (zstd_safe::find_frame_compressed_size(input) == Ok(input.len())).then_some(window)
    }
}

struct Slots<T>([Mutex<Option<T>>; CONTEXTS_MAX]);

impl<T> Slots<T> {
    const fn new() -> Self {
        Self([const { Mutex::new(None) }; CONTEXTS_MAX])
    }

    /// Calls `work` with the first free slot, or with a temporary one.
    fn with<R>(&self, work: impl FnOnce(&mut Option<T>) -> R) -> R {
        match self.0.iter().find_map(|slot| slot.try_lock().ok()) {
            Some(mut slot) => work(&mut slot),
            None => work(&mut None),
        }
    }
}

fn failure(code: zstd_safe::ErrorCode) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn text(bytes: usize) -> Vec<u8> {
        (0_u64..).flat_map(|number| (number * number).to_string().into_bytes()).take(bytes).collect()
    }

    /// A frame without a content size, as Java writes it.
    fn streamed(input: &[u8], window_log: u32) -> Vec<u8> {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.write_all(input).unwrap();
        encoder.finish().unwrap()
    }

    fn decompress(contexts: &Contexts, input: &[u8]) -> io::Result<Vec<u8>> {
        let mut output = Vec::new();
        contexts.decompress(input, |frames| frames.read_to_end(&mut output))??;
        Ok(output)
    }

    fn retained<T>(slots: &Slots<T>, size: impl Fn(&T) -> usize) -> Vec<usize> {
        slots.0.iter().filter_map(|slot| slot.lock().unwrap().as_ref().map(&size)).collect()
    }

    /// A context keeps its buffers, so its size shows whether it has served the large batch.
    #[test]
    fn one_context_serves_one_batch_after_another() {
        let contexts = Contexts::new();
        let sizes_after = |bytes| {
            let frame = contexts.compress(3, &text(bytes)).unwrap();
            // With a small buffer for the output, the decoder needs a buffer of its own.
            contexts.decompress(&frame, |frames| frames.read(&mut [0; 10])).unwrap().unwrap();
            [retained(&contexts.encoders, CCtx::sizeof), retained(&contexts.decoders, |(_, it)| it.sizeof())].concat()
        };
        let (small, large) = (sizes_after(500), sizes_after(900_000));
        assert!(small.len() == 2 && small[0] < large[0] && small[1] < large[1], "{small:?} {large:?}");
        assert_eq!(sizes_after(500), large);
    }

    #[test]
    fn only_contexts_of_a_usual_size_are_retained() {
        let (contexts, input) = (Contexts::new(), text(300_000));
        for (window_log, count) in [(21, 1), (27, 0)] {
            assert_eq!(decompress(&contexts, &streamed(&input, window_log)).unwrap(), input);
            assert_eq!(retained(&contexts.decoders, |_| 0).len(), count, "window log {window_log}");
        }
        for (level, count) in [(3, 1), (19, 0)] {
            contexts.compress(level, &input).unwrap();
            assert_eq!(retained(&contexts.encoders, |_| 0).len(), count, "level {level}");
        }
    }

    #[test]
    fn more_users_than_slots_neither_wait_nor_leave_more_contexts() {
        fn nest(contexts: &Contexts, frame: &[u8], depth: usize) {
            assert_eq!(decompress(contexts, frame).unwrap(), b"value");
            if depth > 0 {
                contexts.decompress(frame, |_| nest(contexts, frame, depth - 1)).unwrap();
            }
        }
        let contexts = Contexts::new();
        nest(&contexts, &streamed(b"value", 21), 3 * CONTEXTS_MAX);
        assert_eq!(retained(&contexts.decoders, |_| 0).len(), CONTEXTS_MAX);
    }

    #[test]
    fn compressed_bytes_do_not_depend_on_earlier_batches() {
        let contexts = Contexts::new();
        for (level, bytes) in [(3, 200_000), (-5, 9_000), (9, 20_000), (3, 0), (3, 9_000), (0, 200_000)] {
            let input = text(bytes);
            assert_eq!(contexts.compress(level, &input).unwrap(), zstd::bulk::compress(&input, level).unwrap());
        }
    }

    #[test]
    fn a_decoder_works_after_an_error_and_after_an_unfinished_frame() {
        let (contexts, input) = (Contexts::new(), text(300_000));
        let frame = streamed(&input, 21);
        let mut damaged = frame.clone();
        damaged[9..100].fill(0xff);
        for broken in [&damaged[..], &frame[..frame.len() / 2]] {
            decompress(&contexts, broken).unwrap_err();
            assert_eq!(decompress(&contexts, &frame).unwrap(), input);
        }
        contexts.decompress(&frame, |frames| frames.read(&mut [0; 10])).unwrap().unwrap();
        assert_eq!(decompress(&contexts, &frame).unwrap(), input);
    }

    #[test]
    fn an_earlier_large_window_does_not_hide_a_reference_beyond_the_window() {
        let (contexts, input) = (Contexts::new(), text(600_000).repeat(2));
        let mut frame = streamed(&input, 21);
        assert_eq!(decompress(&contexts, &frame).unwrap(), input);
        // The exponent of a window of 128 KiB.
        frame[5] = 7 << 3;
        decompress(&contexts, &frame).unwrap_err();
    }
}
