//! Packed forms: the elements of a small collection, or of a part of a large one, in one string.

mod listpack;
mod old;

pub(crate) use listpack::{EDGE_STRING_BYTES, EdgeForm, Listpack, ListpackWriter, integer_of};

use crate::Error;
use old::{Intset, Ziplist, Zipmap};
use std::borrow::Cow;

/// An element as a packed form holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element<'a> {
    Bytes(&'a [u8]),
    Integer(i64),
}

impl<'a> Element<'a> {
    /// The element as a string.
    pub(crate) fn into_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Element::Bytes(bytes) => Cow::Borrowed(bytes),
            Element::Integer(number) => Cow::Owned(number.to_string().into_bytes()),
        }
    }
}

/// The packed forms.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    Intset,
    Listpack,
    Ziplist,
    Zipmap,
}

type Elements<'a> = Box<dyn Iterator<Item = Result<Element<'a>, Error>> + 'a>;

/// The elements of `pack`. Damage shows as an error of `read` or of an element.
pub(crate) fn read(form: Form, pack: &[u8]) -> Result<Elements<'_>, Error> {
    Ok(match form {
        Form::Intset => Box::new(Intset::new(pack)?),
        Form::Listpack => Box::new(Listpack::new(pack)?),
        Form::Ziplist => Box::new(Ziplist::new(pack)?),
        Form::Zipmap => Box::new(Zipmap::new(pack)?),
    })
}

/// Takes `count` bytes off the front.
fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, behind) = rest.split_at_checked(count)?;
    *rest = behind;
    Some(taken)
}

/// Takes an array off the front.
fn take_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, behind) = rest.split_first_chunk::<N>()?;
    *rest = behind;
    Some(*taken)
}

/// A signed integer of 24 bits.
fn integer_24([a, b, c]: [u8; 3]) -> i64 {
    i64::from(i32::from_le_bytes([0, a, b, c]) >> 8)
}
