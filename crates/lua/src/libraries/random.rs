//! `math.random` as in Redis: with the same seed, which a script can set, the numbers are the same.

use std::rc::Rc;

use mlua::{IntoLuaMulti, Lua, Table};

use super::{Answer, Args, function};
use crate::state::State;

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

/// `random` and `randomseed`.
pub(crate) fn library(lua: &Lua, state: &Rc<State>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let shared = Rc::clone(state);
    let random = function(lua, state, "random", move |lua, args| draw(lua, &shared, &args))?;
    library.raw_set("random", random)?;
    let shared = Rc::clone(state);
    let seed = function(lua, state, "randomseed", move |lua, args| {
        shared.random.set(Random::new(args.integer(lua, 0)? as u32));
        Ok(().into_lua_multi(lua)?)
    })?;
    library.raw_set("randomseed", seed)?;
    Ok(library)
}

fn draw(lua: &Lua, state: &State, args: &Args) -> Answer {
    let mut random = state.random.get();
    let fraction = random.fraction();
    state.random.set(random);
    let (low, high) = match args.len() {
        0 => return Ok(fraction.into_lua_multi(lua)?),
        1 => (1, args.integer(lua, 0)?),
        2 => (args.integer(lua, 0)?, args.integer(lua, 1)?),
        _ => return Err("wrong number of arguments".into()),
    };
    if low > high {
        return Err(args.bad(args.len() - 1, "interval is empty"));
    }
    let count = high as f64 - low as f64 + 1.0;
    Ok(((fraction * count).floor() + low as f64).into_lua_multi(lua)?)
}
