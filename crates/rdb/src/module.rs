//! Values of modules. Of those that `json` and `bloom` do not read, only the names are read, and
//! where they end.

use crate::Error;
use crate::input::Input;
use std::io::Read;

/// Letters of a module's name, six bits each.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The marks before each part of a value, and after the last one.
pub(crate) const SIGNED: u64 = 1;
pub(crate) const UNSIGNED: u64 = 2;
pub(crate) const DOUBLE: u64 = 4;
pub(crate) const STRING: u64 = 5;
pub(crate) const END: u64 = 0;

/// The name in a module's id: nine letters above ten bits of a version.
pub(crate) fn name(id: u64) -> String {
    let letters = (0..9).map(|at| LETTERS[(id >> (58 - 6 * at)) as usize & 63]);
    letters.map(char::from).collect()
}

/// Passes over what a module wrote: parts that say what they are, up to an end mark.
pub(crate) fn skip<R: Read>(input: &mut Input<R>) -> Result<(), Error> {
    skip_from(input.number()?, input)
}

/// Like [`skip`], when the mark of the next part has been read.
pub(crate) fn skip_from<R: Read>(mark: u64, input: &mut Input<R>) -> Result<(), Error> {
    let mut first = Some(mark);
    loop {
        match first.take().map_or_else(|| input.number(), Ok)? {
            END => return Ok(()),
            SIGNED | UNSIGNED => drop(input.number()?),
            3 => drop(input.array::<4>()?),
            DOUBLE => drop(input.array::<8>()?),
            STRING => {
                let string = input.string()?;
                input.give_back(&string);
            }
            _ => return Err(Error::Data("a module's value is corrupt")),
        }
    }
}

/// Passes over what the module `id` saved beside the keys. Returns whether that has search indexes.
pub(crate) fn skip_auxiliary<R: Read>(id: u64, input: &mut Input<R>) -> Result<bool, Error> {
    let (name, mark) = (name(id), input.number()?);
    if name == "ft_index0" && mark == UNSIGNED {
        // RediSearch begins with its number of indexes.
        let count = input.number()?;
        return skip(input).map(|()| count > 0);
    }
    skip_from(mark, input).map(|()| name == "Vk-Search")
}

/// Passes over what modules attached to the key that follows (Redis from 8.6 on).
pub(crate) fn skip_attached<R: Read>(input: &mut Input<R>) -> Result<(), Error> {
    for _ in 0..input.number()? {
        input.array::<4>()?;
        skip(input)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{LETTERS, name};

    #[test]
    fn names_are_in_the_ids() {
        let place = |letter: u8| LETTERS.iter().position(|l| *l == letter).unwrap() as u64;
        let letters = b"ReJSON-RL".iter().fold(0, |id, letter| id << 6 | place(*letter));
        assert_eq!(name(letters << 10 | 3), "ReJSON-RL");
    }
}
