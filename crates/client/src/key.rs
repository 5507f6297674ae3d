//! Formats keys, including those of several parts.

use smallvec::SmallVec;
use std::fmt::{self, Display, Formatter, Write};

const INLINE_BYTES: usize = 96;

/// A key on the server. Most need no allocation.
pub(crate) type Key = SmallVec<u8, INLINE_BYTES>;

/// Space for one key, which reads borrow. Moving a key just after writing it made a near hit 7 %
/// slower, and appending to a [`Key`] takes more instructions.
pub(crate) struct KeyWriter {
    short: [u8; INLINE_BYTES],
    /// The whole key, once it exceeds `short`.
    long: Vec<u8>,
    len: usize,
}

impl KeyWriter {
    #[inline]
    pub(crate) fn new() -> KeyWriter {
        KeyWriter { short: [0; INLINE_BYTES], long: Vec::new(), len: 0 }
    }

    #[inline]
    pub(crate) fn format(&mut self, prefix: &str, key: &(impl Display + ?Sized)) -> &[u8] {
        // `Display` may fail only if the writer does.
        let _ = self.write_str(prefix).and_then(|()| write!(self, "{key}"));
        self.short.get(..self.len).unwrap_or(&self.long)
    }

    #[cold]
    fn spill(&mut self, written: usize, text: &str) {
        self.long.reserve(self.len - self.long.len());
        self.long.extend_from_slice(self.short.get(..written).unwrap_or_default());
        self.long.extend_from_slice(text.as_bytes());
    }
}

impl Write for KeyWriter {
    #[inline]
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let written = self.len;
        self.len += text.len();
        match self.short.get_mut(written..self.len) {
            Some(space) => space.copy_from_slice(text.as_bytes()),
            None => self.spill(written, text),
        }
        Ok(())
    }
}

/// A key of two to six parts, which are joined by colons. `%`, `:` and `~` in a part are
/// percent-encoded, so `("a:b", "c")` and `("a", "b:c")` are different keys.
///
/// ```
/// use crabcache_client::{Cache, Client, TupleKey, minutes};
///
/// # async fn example(client: Client) {
/// let prices: Cache<TupleKey<(u64, String)>, u32> = client.cache("price").ttl(minutes(5)).build();
/// prices.set(&TupleKey((7, "EUR".into())), 499).await; // price:7:EUR
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TupleKey<T>(pub T);

impl<T> From<T> for TupleKey<T> {
    fn from(parts: T) -> Self {
        TupleKey(parts)
    }
}

macro_rules! tuples {
    ($(($($part:ident $at:tt),*))*) => {$(
        impl<A: Display, $($part: Display),*> Display for TupleKey<(A, $($part),*)> {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                let TupleKey(parts) = self;
                write!(f, "{}", Escaped(&parts.0))?;
                $(write!(f, ":{}", Escaped(&parts.$at))?;)*
                Ok(())
            }
        }
    )*};
}

tuples!((B 1) (B 1, C 2) (B 1, C 2, D 3) (B 1, C 2, D 3, E 4) (B 1, C 2, D 3, E 4, F 5));

/// Displays one part of a key.
pub(crate) struct Escaped<T>(pub(crate) T);

impl<T: Display> Display for Escaped<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(Escaper(f), "{}", self.0)
    }
}

struct Escaper<W>(W);

impl<W: Write> Write for Escaper<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|c| match c {
            '%' | ':' | '~' => write!(self.0, "%{:X}", u32::from(c)),
            _ => self.0.write_char(c),
        })
    }
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config::with_cases(testkit::scaled(256)))]

        #[test]
        fn keys_of_any_length_are_complete(prefix in ".{0,40}", a in ".{0,40}", b in ".{0,40}") {
            let mut writer = super::KeyWriter::new();
            let key = writer.format(&prefix, &format_args!("{a}:{b}"));
            assert_eq!(key, format!("{prefix}{a}:{b}").as_bytes());
        }
    }
}
