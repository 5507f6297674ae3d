//! Keys that consist of several parts, written so that different parts never give the same key.

use std::fmt::{self, Display, Formatter, Write};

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
