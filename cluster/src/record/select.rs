//! Selects records from frames into one new frame, which a primary sends to a replica. Copies each
//! record once and never copies large values. Knows neither which replica needs which records nor
//! where frames come from.

use super::frame::{Fields, HEAD_BYTES, ORIGIN, OpenFrame, expected_after, seal, take_header};
use super::{Header, Salt, varint};

/// A closed frame, sealed or not, whose large values are stored separately.
#[derive(Clone, Copy, Debug)]
pub struct FrameParts<'a, V> {
    /// The frame from its head on, without the large values. This program wrote these bytes, so
    /// they are not validated.
    pub bytes: &'a [u8],
    /// The large values and their offsets, in order; none is empty.
    pub values: &'a [(usize, V)],
    /// The offset of `bytes`, on the same scale as the offsets in `values`.
    pub offset: usize,
}

/// Selected records: their bytes, and the large values that belong between them.
#[derive(Clone, Debug)]
pub struct Selection<V> {
    /// All but large values.
    pub bytes: Vec<u8>,
    /// Large values and their places in `bytes`, in order.
    pub values: Vec<(usize, V)>,
}

/// A frame that is being selected.
#[derive(Clone, Copy, Debug)]
pub struct OpenSelection {
    frame: OpenFrame,
    values_from: usize,
}

/// The source is not a frame, or the selected records do not fit into one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotSelected;

impl<V: Clone + AsRef<[u8]>> FrameParts<'_, V> {
    /// Passes each record to `visit`, with a copy of its payload that shares the large values.
    ///
    /// # Errors
    /// When this is not a frame.
    pub fn each_record(
        &self,
        mut visit: impl FnMut(&Header, Selection<V>),
    ) -> Result<(), NotSelected> {
        let (mut reader, mut expected) = (PayloadReader::new(self)?, ORIGIN);
        while let Some((header, length)) = reader.next_header(&mut expected)? {
            let mut payload = Selection::default();
            reader.read_payload(length, |run, value| {
                payload.bytes.extend_from_slice(run);
                payload.values.extend(value.map(|value| (payload.bytes.len(), value.clone())));
            })?;
            visit(&header, payload);
        }
        Ok(())
    }
}

/// Reads the records of a frame whose large values are stored separately.
struct PayloadReader<'a, V> {
    rest: &'a [u8],
    values: &'a [(usize, V)],
    /// Where the frame ends, on the scale of the offsets in `values`.
    end: usize,
}

impl<'a, V: AsRef<[u8]>> PayloadReader<'a, V> {
    #[inline]
    fn new(frame: &FrameParts<'a, V>) -> Result<PayloadReader<'a, V>, NotSelected> {
        let rest = frame.bytes.get(HEAD_BYTES + 1..).ok_or(NotSelected)?;
        Ok(PayloadReader { rest, values: frame.values, end: frame.offset + frame.bytes.len() })
    }

    /// The next record's header and the length of its payload; `None` at the end of the frame.
    #[inline]
    fn next_header(
        &mut self,
        expected: &mut Fields,
    ) -> Result<Option<(Header, usize)>, NotSelected> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let header = take_header(&mut self.rest, expected).map_err(|_| NotSelected)?;
        *expected = expected_after(&header);
        let length = varint::take(&mut self.rest).and_then(|n| usize::try_from(n).ok());
        Ok(Some((header, length.ok_or(NotSelected)?)))
    }

    /// Passes a payload to `put` as runs of bytes, each with the large value that follows it.
    #[inline]
    fn read_payload(
        &mut self,
        mut left: usize,
        mut put: impl FnMut(&[u8], Option<&V>),
    ) -> Result<(), NotSelected> {
        while left > 0 {
            let at = self.end - self.rest.len();
            let value = self.values.first().filter(|(place, _)| place - at < left);
            let here = value.map_or(left, |(place, _)| place - at);
            let (run, behind) = self.rest.split_at_checked(here).ok_or(NotSelected)?;
            (self.rest, left) = (behind, left - here);
            if let Some((_, value)) = value {
                self.values = &self.values[1..];
                left = left.checked_sub(value.as_ref().len()).ok_or(NotSelected)?;
            }
            put(run, value.map(|(_, value)| value));
        }
        Ok(())
    }
}

impl<V> Default for Selection<V> {
    fn default() -> Selection<V> {
        Selection { bytes: Vec::new(), values: Vec::new() }
    }
}

impl<V: Clone + AsRef<[u8]>> Selection<V> {
    /// Empties it, keeping its memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.values.clear();
    }

    /// Total size in bytes, including large values.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.values.iter().map(|(_, value)| value.as_ref().len()).sum::<usize>()
    }

    /// Whether nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The bytes and large values, interleaved in order.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        between(&self.bytes, 0, &self.values)
    }

    /// Appends the bytes and large values of another selection.
    pub fn append(&mut self, other: &Selection<V>) {
        let offset = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.values.extend(other.values.iter().map(|(at, value)| (offset + at, value.clone())));
    }

    /// Begins a frame at the end of the selection.
    pub fn begin(&mut self) -> OpenSelection {
        let values_from = self.values.len();
        OpenSelection { frame: OpenFrame::begin(&mut self.bytes), values_from }
    }

    /// Adds the `wanted` records of `from` to the open frame, and returns their number.
    ///
    /// # Errors
    /// When `from` is not a frame, or the open frame grows too long. It is then unusable.
    pub fn take(
        &mut self,
        open: &mut OpenSelection,
        from: &FrameParts<'_, V>,
        mut wanted: impl FnMut(&Header) -> bool,
    ) -> Result<usize, NotSelected> {
        let (mut reader, mut expected, mut taken) = (PayloadReader::new(from)?, ORIGIN, 0);
        while let Some((header, length)) = reader.next_header(&mut expected)? {
            if !wanted(&header) {
                reader.read_payload(length, |_, _| {})?;
                continue;
            }
            open.frame.push(&mut self.bytes, &header, length).map_err(|_| NotSelected)?;
            taken += 1;
            reader.read_payload(length, |run, value| {
                self.bytes.extend_from_slice(run);
                if let Some(value) = value {
                    self.values.push((self.bytes.len(), value.clone()));
                    open.frame.skip(value.as_ref().len());
                }
            })?;
        }
        Ok(taken)
    }

    /// Writes the frame's length, salt and checksum, and returns its size. A frame without records
    /// is discarded.
    pub fn finish(&mut self, open: OpenSelection, salt: Salt) -> usize {
        let start = open.frame.start();
        let Some(frame_bytes) = open.frame.close(&mut self.bytes) else {
            self.bytes.truncate(start);
            return 0;
        };
        let (head, body) = self.bytes[start..].split_at_mut(HEAD_BYTES);
        let values = &self.values[open.values_from..];
        seal(head, between(body, start + HEAD_BYTES, values), salt);
        frame_bytes
    }
}

/// `bytes`, which begin at `offset`, with the values that belong between them.
pub fn between<'a, V: AsRef<[u8]>>(
    bytes: &'a [u8],
    offset: usize,
    values: &'a [(usize, V)],
) -> impl Iterator<Item = &'a [u8]> {
    let mut from = 0;
    let before = values.iter().flat_map(move |(at, value)| {
        let part = &bytes[from..at - offset];
        from = at - offset;
        [part, value.as_ref()]
    });
    let last = values.last().map_or(0, |(at, _)| at - offset);
    before.chain([&bytes[last..]])
}
