//! Listpacks, which Redis writes since version 7 (in streams since 5): `bytes u32, elements u16`,
//! the elements, `ff`. Each element has its size behind it, to be read backwards.

use super::{Element, integer_24, take, take_array};
use crate::Error;

const BAD: Error = Error::Data("a listpack is corrupt");

/// Bytes before the first element.
const HEAD_BYTES: usize = 6;

/// As the number of elements: they are to be counted.
const UNCOUNTED: u16 = u16::MAX;

const END: u8 = 0xff;

/// The lengths of the strings whose size, with their five bytes of encoding, is the largest number
/// that fits two, three or four bytes behind an element.
pub(crate) const EDGE_STRING_BYTES: [u32; 3] = [16_378, 2_097_146, 268_435_450];

/// How the size behind a string of [`EDGE_STRING_BYTES`] is written. Redis 8.8 and Valkey 9.1 have
/// changed that without a new version of the format, and each server reads only its own form.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EdgeForm {
    /// With a leading zero byte, as earlier servers do.
    Padded,
    /// In as few bytes as possible.
    Short,
}

/// Reads a listpack from front to back.
pub(crate) struct Listpack<'a> {
    rest: &'a [u8],
    /// Elements to come, if the listpack knows.
    left: Option<u16>,
}

impl<'a> Listpack<'a> {
    pub(crate) fn new(pack: &'a [u8]) -> Result<Listpack<'a>, Error> {
        let mut rest = pack;
        let bytes = take_array(&mut rest).map(u32::from_le_bytes).ok_or(BAD)?;
        let elements = take_array(&mut rest).map(u16::from_le_bytes).ok_or(BAD)?;
        match rest.split_last() {
            Some((&END, rest)) if bytes as usize == pack.len() => {
                Ok(Listpack { rest, left: (elements != UNCOUNTED).then_some(elements) })
            }
            _ => Err(BAD),
        }
    }

    fn element(&mut self) -> Option<Element<'a>> {
        let before = self.rest;
        let rest = &mut self.rest;
        let [head] = take_array(rest)?;
        let element = match head {
            0x00..=0x7f => Element::Integer(i64::from(head)),
            0x80..=0xbf => Element::Bytes(take(rest, usize::from(head & 0x3f))?),
            0xc0..=0xdf => {
                let [low] = take_array(rest)?;
                // 13 bits with their sign, moved to the top of 16 and back.
                let high = i16::from_be_bytes([head, low]) << 3;
                Element::Integer(i64::from(high >> 3))
            }
            0xe0..=0xef => {
                let [low] = take_array(rest)?;
                Element::Bytes(take(rest, usize::from(head & 0x0f) << 8 | usize::from(low))?)
            }
            0xf0 => {
                let length = u32::from_le_bytes(take_array(rest)?);
                Element::Bytes(take(rest, length as usize)?)
            }
            0xf1 => Element::Integer(i64::from(i16::from_le_bytes(take_array(rest)?))),
            0xf2 => Element::Integer(integer_24(take_array(rest)?)),
            0xf3 => Element::Integer(i64::from(i32::from_le_bytes(take_array(rest)?))),
            0xf4 => Element::Integer(i64::from_le_bytes(take_array(rest)?)),
            _ => return None,
        };
        let form = if rest.first() == Some(&0) { EdgeForm::Padded } else { EdgeForm::Short };
        let (size, length) = backwards(before.len() - rest.len(), form);
        (take(rest, length)? == &size[..length]).then_some(element)
    }
}

impl<'a> Iterator for Listpack<'a> {
    type Item = Result<Element<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let element = match (self.rest.is_empty(), self.left) {
            (true, None | Some(0)) => return None,
            (true, Some(_)) | (false, Some(0)) => None,
            (false, _) => self.element(),
        };
        self.left = self.left.map(|left| left.saturating_sub(1));
        if element.is_none() {
            (self.rest, self.left) = (&[], None);
        }
        Some(element.ok_or(BAD))
    }
}

/// The size of an element as it stands behind it, and how many bytes that takes: seven bits each,
/// the highest first, and all but the first marked.
fn backwards(size: usize, form: EdgeForm) -> ([u8; 5], usize) {
    let padding = usize::from(form == EdgeForm::Padded && size > 127);
    let length = match size + padding {
        0..=127 => 1,
        128..=16_383 => 2,
        16_384..=2_097_151 => 3,
        2_097_152..=268_435_455 => 4,
        _ => 5,
    };
    let mut bytes = [0; 5];
    for (at, byte) in bytes[..length].iter_mut().enumerate() {
        *byte = (size >> (7 * (length - 1 - at))) as u8 & 0x7f | if at > 0 { 0x80 } else { 0 };
    }
    (bytes, length)
}

/// Writes a listpack.
pub(crate) struct ListpackWriter {
    bytes: Vec<u8>,
    elements: usize,
    form: EdgeForm,
}

impl ListpackWriter {
    pub(crate) fn new(form: EdgeForm) -> ListpackWriter {
        ListpackWriter { bytes: vec![0; HEAD_BYTES], elements: 0, form }
    }

    /// Bytes so far.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a string; the text of an integer as an integer.
    pub(crate) fn string(&mut self, string: &[u8]) {
        if let Some(number) = integer_of(string) {
            return self.integer(number);
        }
        let from = self.bytes.len();
        match string.len() {
            length @ 0..64 => self.bytes.push(0x80 | length as u8),
            length @ 64..4096 => self.bytes.extend((0xe000 | length as u16).to_be_bytes()),
            length => {
                self.bytes.push(0xf0);
                self.bytes.extend(u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
            }
        }
        self.bytes.extend_from_slice(string);
        self.end(from);
    }

    /// Adds an integer.
    pub(crate) fn integer(&mut self, number: i64) {
        let from = self.bytes.len();
        let bytes = number.to_le_bytes();
        match number {
            0..=127 => self.bytes.push(bytes[0]),
            -4096..=4095 => {
                self.bytes.extend([0xc0 | bytes[1] & 0x1f, bytes[0]]);
            }
            -0x8000..=0x7fff => self.wide(0xf1, &bytes[..2]),
            -0x80_0000..=0x7f_ffff => self.wide(0xf2, &bytes[..3]),
            -0x8000_0000..=0x7fff_ffff => self.wide(0xf3, &bytes[..4]),
            _ => self.wide(0xf4, &bytes),
        }
        self.end(from);
    }

    /// Adds the elements of another.
    pub(crate) fn append(&mut self, other: &ListpackWriter) {
        self.bytes.extend_from_slice(&other.bytes[HEAD_BYTES..]);
        self.elements += other.elements;
    }

    fn wide(&mut self, head: u8, bytes: &[u8]) {
        self.bytes.push(head);
        self.bytes.extend_from_slice(bytes);
    }

    fn end(&mut self, from: usize) {
        let (size, length) = backwards(self.bytes.len() - from, self.form);
        self.bytes.extend_from_slice(&size[..length]);
        self.elements += 1;
    }

    /// The listpack. One above 4 GiB has a wrong length, which every reader refuses.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.bytes.push(END);
        let bytes = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        let elements = u16::try_from(self.elements).unwrap_or(UNCOUNTED);
        self.bytes[..4].copy_from_slice(&bytes.to_le_bytes());
        self.bytes[4..HEAD_BYTES].copy_from_slice(&elements.to_le_bytes());
        self.bytes
    }
}

/// The integer that has exactly this text.
pub(crate) fn integer_of(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits {
        [b'0'] => text.len() == 1,
        [b'1'..=b'9', rest @ ..] => rest.len() < 19 && rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if canonical { std::str::from_utf8(text).ok()?.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::{EdgeForm, Element, Listpack, ListpackWriter, backwards, integer_of};

    #[test]
    fn elements_are_read_as_written() {
        let edges = [63, 64, 127, 128, 4095, 4096, 16_378, 16_383, 32_767, 1 << 23, 1 << 31];
        let numbers: Vec<i64> = edges
            .iter()
            .flat_map(|edge: &i64| [-edge - 1, -edge, edge - 1, *edge])
            .chain([0, -1, i64::MIN, i64::MAX])
            .collect();
        let strings =
            [0, 1, 63, 64, 127, 4095, 4096, 16_375, 16_378, 70_000].map(|n| vec![b'x'; n]);
        let mut writer = ListpackWriter::new(EdgeForm::Padded);
        numbers.iter().for_each(|number| writer.integer(*number));
        strings.iter().for_each(|string| writer.string(string));
        writer.string(b"-17");
        let pack = writer.finish();
        let read: Vec<_> = Listpack::new(&pack).unwrap().map(|element| element.unwrap()).collect();
        let mut expected: Vec<_> = numbers.into_iter().map(Element::Integer).collect();
        expected.extend(strings.iter().map(|string| Element::Bytes(string)));
        expected.push(Element::Integer(-17));
        assert_eq!(read, expected);
    }

    #[test]
    fn more_elements_than_can_be_counted() {
        let mut writer = ListpackWriter::new(EdgeForm::Padded);
        (0..70_000).for_each(|number| writer.integer(number));
        let pack = writer.finish();
        assert_eq!(Listpack::new(&pack).unwrap().filter(Result::is_ok).count(), 70_000);
    }

    #[test]
    fn a_wrong_number_of_elements_is_noticed() {
        let mut writer = ListpackWriter::new(EdgeForm::Padded);
        writer.string(b"a");
        writer.string(b"b");
        let mut pack = writer.finish();
        for (elements, good) in [(1, 1), (3, 2)] {
            pack[4] = elements;
            let read: Vec<_> = Listpack::new(&pack).unwrap().collect();
            assert_eq!(read.iter().filter(|element| element.is_ok()).count(), good);
            assert_eq!(read.iter().filter(|element| element.is_err()).count(), 1);
        }
    }

    #[test]
    fn sizes_have_the_lengths_of_redis() {
        let sizes = [127, 128, 16_382, 16_383, 16_384, 2_097_151];
        assert_eq!(sizes.map(|size| backwards(size, EdgeForm::Padded).1), [1, 2, 2, 3, 3, 4]);
        assert_eq!(sizes.map(|size| backwards(size, EdgeForm::Short).1), [1, 2, 2, 2, 3, 3]);
        assert_eq!(backwards(300, EdgeForm::Padded), ([2, 0x80 | 44, 0, 0, 0], 2));
    }

    #[test]
    fn only_exact_text_is_an_integer() {
        for text in ["0", "7", "-7", "9223372036854775807", "-9223372036854775808"] {
            assert_eq!(integer_of(text.as_bytes()).map(|n| n.to_string()).as_deref(), Some(text));
        }
        for text in ["", "-", "-0", "07", "+7", "7 ", "9223372036854775808", "1e3", "٣"] {
            assert_eq!(integer_of(text.as_bytes()), None, "{text}");
        }
    }
}
