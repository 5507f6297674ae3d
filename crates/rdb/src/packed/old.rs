//! The packed forms of old: ziplists (Redis up to 6), zipmaps (Redis up to 2.4) and sorted sets of
//! integers, which Redis still writes.

use super::{Element, integer_24, take, take_array};
use crate::Error;

const END: u8 = 0xff;

/// Reads a ziplist from front to back: `bytes u32, tail u32, elements u16`, the elements, `ff`.
/// Each element begins with the size of the one before.
pub(crate) struct Ziplist<'a> {
    rest: &'a [u8],
    /// Size of the element before.
    before: usize,
    /// Elements to come, if the ziplist knows.
    left: Option<u16>,
}

const BAD_ZIPLIST: Error = Error::Data("a ziplist is corrupt");

impl<'a> Ziplist<'a> {
    pub(crate) fn new(pack: &'a [u8]) -> Result<Ziplist<'a>, Error> {
        let mut rest = pack;
        let mut number = || take_array(&mut rest).map(u32::from_le_bytes).ok_or(BAD_ZIPLIST);
        let (bytes, _tail) = (number()?, number()?);
        let elements = take_array(&mut rest).map(u16::from_le_bytes).ok_or(BAD_ZIPLIST)?;
        match rest.split_last() {
            Some((&END, rest)) if bytes as usize == pack.len() => {
                let left = (elements != u16::MAX).then_some(elements);
                Ok(Ziplist { rest, before: 0, left })
            }
            _ => Err(BAD_ZIPLIST),
        }
    }

    fn element(&mut self) -> Option<Element<'a>> {
        let start = self.rest.len();
        let rest = &mut self.rest;
        let before = match take_array(rest)? {
            [0xff] => return None,
            [0xfe] => u32::from_le_bytes(take_array(rest)?) as usize,
            [size] => usize::from(size),
        };
        let [head] = take_array(rest)?;
        let element = match head {
            0x00..=0x3f => Element::Bytes(take(rest, usize::from(head))?),
            0x40..=0x7f => {
                let [low] = take_array(rest)?;
                Element::Bytes(take(rest, usize::from(head & 0x3f) << 8 | usize::from(low))?)
            }
            0x80..=0xbf => {
                let length = u32::from_be_bytes(take_array(rest)?);
                Element::Bytes(take(rest, length as usize)?)
            }
            0xc0 => Element::Integer(i64::from(i16::from_le_bytes(take_array(rest)?))),
            0xd0 => Element::Integer(i64::from(i32::from_le_bytes(take_array(rest)?))),
            0xe0 => Element::Integer(i64::from_le_bytes(take_array(rest)?)),
            0xf0 => Element::Integer(integer_24(take_array(rest)?)),
            0xfe => Element::Integer(i64::from(i8::from_le_bytes(take_array(rest)?))),
            0xf1..=0xfd => Element::Integer(i64::from(head & 0x0f) - 1),
            _ => return None,
        };
        let sound = before == self.before;
        self.before = start - self.rest.len();
        sound.then_some(element)
    }
}

impl<'a> Iterator for Ziplist<'a> {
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
        Some(element.ok_or(BAD_ZIPLIST))
    }
}

/// Reads a zipmap: a count, names and values by turns, `ff`. A value has spare bytes behind it,
/// and their number before it.
pub(crate) struct Zipmap<'a> {
    rest: &'a [u8],
    value_next: bool,
}

const BAD_ZIPMAP: Error = Error::Data("a zipmap is corrupt");

impl<'a> Zipmap<'a> {
    pub(crate) fn new(pack: &'a [u8]) -> Result<Zipmap<'a>, Error> {
        match pack {
            [_, rest @ .., END] => Ok(Zipmap { rest, value_next: false }),
            _ => Err(BAD_ZIPMAP),
        }
    }

    fn element(&mut self) -> Option<Element<'a>> {
        let rest = &mut self.rest;
        let length = match take_array(rest)? {
            [END] => return None,
            [0xfe] => u32::from_le_bytes(take_array(rest)?) as usize,
            [length] => usize::from(length),
        };
        let spare = if self.value_next { take_array::<1>(rest)?[0] } else { 0 };
        let bytes = take(rest, length)?;
        take(rest, usize::from(spare))?;
        self.value_next = !self.value_next;
        Some(Element::Bytes(bytes))
    }
}

impl<'a> Iterator for Zipmap<'a> {
    type Item = Result<Element<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let element = self.element();
        if element.is_none() {
            self.rest = &[];
        }
        Some(element.ok_or(BAD_ZIPMAP))
    }
}

/// Reads a set of integers: `width u32, elements u32`, the integers in ascending order.
pub(crate) struct Intset<'a> {
    rest: &'a [u8],
    width: usize,
    before: Option<i64>,
}

const BAD_INTSET: Error = Error::Data("a set of integers is corrupt");

impl<'a> Intset<'a> {
    pub(crate) fn new(pack: &'a [u8]) -> Result<Intset<'a>, Error> {
        let mut rest = pack;
        let mut number = || take_array(&mut rest).map(u32::from_le_bytes).ok_or(BAD_INTSET);
        let (width, elements) = (number()? as usize, number()? as usize);
        if !matches!(width, 2 | 4 | 8) || elements.checked_mul(width) != Some(rest.len()) {
            return Err(BAD_INTSET);
        }
        Ok(Intset { rest, width, before: None })
    }

    fn element(&mut self) -> Option<i64> {
        let rest = &mut self.rest;
        let number = match self.width {
            2 => i64::from(i16::from_le_bytes(take_array(rest)?)),
            4 => i64::from(i32::from_le_bytes(take_array(rest)?)),
            _ => i64::from_le_bytes(take_array(rest)?),
        };
        let ascends = self.before.is_none_or(|before| before < number);
        self.before = Some(number);
        ascends.then_some(number)
    }
}

impl<'a> Iterator for Intset<'a> {
    type Item = Result<Element<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        Some(self.element().map(Element::Integer).ok_or(BAD_INTSET))
    }
}

#[cfg(test)]
mod tests {
    use crate::packed::{Element, Form, read};

    fn elements(form: Form, pack: &[u8]) -> Option<Vec<Element<'_>>> {
        read(form, pack).ok()?.collect::<Result<_, _>>().ok()
    }

    #[test]
    fn a_ziplist_has_strings_and_integers() {
        // "2", "5", "abc", -1 and 1000000 as Redis 6 writes them; one size is in five bytes.
        let body = b"\x00\xf3\x02\xf6\x02\x03abc\x05\xfe\xff\xfe\x03\x00\x00\x00\xf0\x40\x42\x0f";
        let mut pack = vec![0; 10];
        pack[0] = 11 + body.len() as u8;
        pack[8] = 5;
        pack.extend_from_slice(body);
        pack.push(0xff);
        let integer = Element::Integer;
        let expected = [integer(2), integer(5), Element::Bytes(b"abc"), integer(-1)];
        assert_eq!(elements(Form::Ziplist, &pack).unwrap()[..4], expected);
        assert_eq!(elements(Form::Ziplist, &pack).unwrap()[4], integer(1_000_000));
        pack[12] = 3;
        assert_eq!(elements(Form::Ziplist, &pack), None, "a wrong size of the element before");
    }

    #[test]
    fn a_zipmap_has_spare_bytes() {
        let pack = b"\x02\x01a\x01\x001\x02bb\x03\x02xyz??\xff";
        let expected = [b"a".as_slice(), b"1", b"bb", b"xyz"].map(Element::Bytes);
        assert_eq!(elements(Form::Zipmap, pack).unwrap(), expected);
        assert_eq!(elements(Form::Zipmap, b"\x01\x05a\xff"), None);
    }

    #[test]
    fn integers_ascend() {
        let pack = b"\x02\0\0\0\x03\0\0\0\xfe\xff\x01\0\x02\0";
        assert_eq!(elements(Form::Intset, pack).unwrap(), [-2, 1, 2].map(Element::Integer));
        assert_eq!(elements(Form::Intset, b"\x02\0\0\0\x02\0\0\0\x01\0\x01\0"), None);
        assert_eq!(elements(Form::Intset, b"\x03\0\0\0\x00\0\0\0"), None);
        assert_eq!(elements(Form::Intset, b"\x08\0\0\0\xff\xff\xff\xff\x01\0"), None);
    }
}
