//! The functions of `math` that differ from Luau's. With the same seed, which a script can set,
//! `math.random` returns the same numbers as in Redis.

use super::Answer;
use crate::stack::{Call, Native, Outcome};

pub(crate) static FUNCTIONS: [Native; 3] = [
    Native(c"log", |call| Ok(call.push_number(call.number(0)?.ln()).into())),
    Native(c"random", |call| Ok(call.push_number(draw(call)?).into())),
    Native(c"randomseed", |call| {
        call.state.random.set(Random::new(call.integer(0)? as u32));
        Ok(Outcome::Return)
    }),
];

/// The generator of POSIX's `lrand48`.
#[derive(Clone, Copy)]
pub(crate) struct Random(u64);

impl Default for Random {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Random {
    const MASK: u64 = (1 << 48) - 1;
    /// Numbers are below this.
    const END: u32 = i32::MAX as u32;

    pub(crate) fn new(seed: u32) -> Self {
        Self(u64::from(seed) << 16 | 0x330E)
    }

    fn next(&mut self) -> u32 {
        self.0 = self.0.wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & Self::MASK;
        (self.0 >> 17) as u32
    }

    /// At least 0 and below 1.
    fn fraction(&mut self) -> f64 {
        f64::from(self.next() % Self::END) / f64::from(Self::END)
    }
}

fn draw(call: &Call<'_>) -> Answer<f64> {
    let mut random = call.state.random.get();
    let fraction = random.fraction();
    call.state.random.set(random);
    let (low, high) = match call.len() {
        0 => return Ok(fraction),
        1 => (1, call.integer(0)?),
        2 => (call.integer(0)?, call.integer(1)?),
        _ => return Err("wrong number of arguments".into()),
    };
    if low > high {
        return Err(call.bad(call.len() - 1, "interval is empty"));
    }
    let count = high as f64 - low as f64 + 1.0;
    Ok((fraction * count).floor() + low as f64)
}
