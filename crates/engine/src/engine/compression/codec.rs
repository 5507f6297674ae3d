//! Calls zstd: trains dictionaries, and compresses and decompresses single values with them.

use crate::engine::{Charge, Charges, MemoryClass};
use crate::limits::compression::LEVEL;
use std::cell::RefCell;
use std::sync::Arc;
use zstd_safe::{CCtx, CDict, CParameter, DCtx, DDict, DParameter, FrameFormat, zstd_sys};

/// With this much space behind a value, zstd copies its end in whole words too.
const SLACK_BYTES: usize = 64;

/// The part of a dictionary that reads values. It lives as long as any of them.
pub(in crate::engine) struct Decoder {
    tables: DDict<'static>,
    generation: u64,
    charge: Charge,
}

/// The part of a dictionary that writes values. It is several times as large.
pub(in crate::engine) struct Encoder {
    tables: CDict<'static>,
    decoder: Arc<Decoder>,
    _charge: Charge,
}

/// A thread's working memory for zstd, and the charge for it.
type Context<T> = RefCell<Option<(T, Charge)>>;

thread_local! {
    static COMPRESSING: Context<CCtx<'static>> = const { RefCell::new(None) };
    static DECOMPRESSING: Context<DCtx<'static>> = const { RefCell::new(None) };
}

impl std::fmt::Debug for Decoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Decoder").field("generation", &self.generation).finish_non_exhaustive()
    }
}

impl Decoder {
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// The `len` bytes from which the encoder of this dictionary has made `frame`.
    pub(in crate::engine) fn decompress(&self, frame: &[u8], len: usize) -> Vec<u8> {
        let mut value = Vec::with_capacity(len + SLACK_BYTES);
        let done = DECOMPRESSING.with_borrow_mut(|context| {
            let (context, _) = context.get_or_insert_with(|| {
                let mut context = DCtx::create();
                context.set_parameter(DParameter::Format(FrameFormat::Magicless)).expect("valid");
                let charge = self.charge.charges().counted(MemoryClass::Codecs, context.sizeof());
                (context, charge)
            });
            context.decompress_using_ddict(&mut value, frame, &self.tables)
        });
        assert_eq!(done, Ok(len), "a compressed value is damaged");
        value
    }
}

impl Encoder {
    /// Prepares a dictionary, and counts its memory.
    pub(super) fn new(
        dictionary: &[u8],
        generation: u64,
        charges: &Arc<Charges>,
    ) -> Option<Encoder> {
        let count = |bytes| charges.counted(MemoryClass::Dictionaries, bytes);
        let tables = DDict::try_create(dictionary)?;
        let decoder = Arc::new(Decoder { charge: count(tables.sizeof()), tables, generation });
        let tables = CDict::try_create(dictionary, LEVEL)?;
        Some(Encoder { _charge: count(tables.sizeof()), tables, decoder })
    }

    pub(in crate::engine) fn decoder(&self) -> &Arc<Decoder> {
        &self.decoder
    }

    /// Appends the frame of a value to `out`, and returns whether zstd had the memory for that.
    pub(in crate::engine) fn compress(&self, value: &[u8], out: &mut Vec<u8>) -> bool {
        out.reserve(zstd_safe::compress_bound(value.len()));
        let mut end = std::io::Cursor::new(out);
        end.set_position(end.get_ref().len() as u64);
        COMPRESSING.with_borrow_mut(|context| {
            let (context, charge) = context.get_or_insert_with(|| {
                (compression_context(), self.decoder.charge.charges().charge(MemoryClass::Codecs))
            });
            let done = context.compress_with_cdict(&mut end, value, &self.tables);
            charge.set(context.sizeof());
            done.is_ok()
        })
    }
}

/// A context that leaves out of each frame what the item stores in fewer bytes.
fn compression_context() -> CCtx<'static> {
    let mut context = CCtx::create();
    for parameter in [
        CParameter::Format(FrameFormat::Magicless),
        CParameter::ContentSizeFlag(false),
        CParameter::DictIdFlag(false),
    ] {
        context.set_parameter(parameter).expect("valid");
    }
    context
}

/// The size of a text after compression without a dictionary.
pub(super) fn compressed_len(text: &[u8]) -> usize {
    let mut out = Vec::with_capacity(zstd_safe::compress_bound(text.len()));
    zstd_safe::compress(&mut out, text, 1).unwrap_or(text.len())
}

/// Trains a dictionary of at most `bytes` on the values in `text`, which have the lengths `lens`.
/// `None` if they are too few.
pub(super) fn train(text: &[u8], lens: &[usize], bytes: usize) -> Option<Vec<u8>> {
    assert!(lens.iter().sum::<usize>() <= text.len());
    // The library's default searches for these parameters, in five times the time and memory.
    let parameters = zstd_sys::ZDICT_fastCover_params_t {
        k: 512,
        d: 8,
        f: 17,
        steps: 0,
        nbThreads: 0,
        splitPoint: 1.0,
        accel: 1,
        shrinkDict: 0,
        shrinkDictMaxRegression: 0,
        zParams: zstd_sys::ZDICT_params_t {
            compressionLevel: LEVEL,
            notificationLevel: 0,
            dictID: 0,
        },
    };
    let (mut dictionary, count) = (vec![0_u8; bytes], u32::try_from(lens.len()).ok()?);
    // SAFETY: the function writes at most `bytes` to `dictionary`, and reads `count` lengths and as
    // many bytes of `text` as they add up to, which was checked above.
    let len = unsafe {
        zstd_sys::ZDICT_trainFromBuffer_fastCover(
            dictionary.as_mut_ptr().cast(),
            bytes,
            text.as_ptr().cast(),
            lens.as_ptr(),
            count,
            parameters,
        )
    };
    // An error is a number that is larger than any buffer.
    dictionary.get(..len).map(<[u8]>::to_vec)
}
