//! Enforces the memory limit of a run, and decides when its garbage is collected.
//!
//! Luau cannot collect garbage when an allocation fails, only at a safepoint: a call, a return or
//! the end of a loop. So the limit applies to what is left after a collection, and the allocator
//! gets a higher ceiling, under which an allocation does not fail because of garbage.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use mlua::{Error, Lua, Result};

use crate::Host;
use crate::limits::{GARBAGE_BYTES_MIN, GARBAGE_STEP_PART, MEMORY_CHECK_BYTES, STEP_BYTES_MIN};

/// The memory that a runtime may use during a run, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    /// The run fails if more is in use after a collection.
    pub(crate) limit: usize,
    /// What the allocator grants beyond the last check, and at most beyond the limit. Without an
    /// overdraft it grants the limit.
    pub(crate) overdraft: usize,
}

/// The memory limit of the current run.
pub(crate) struct Budget {
    allowance: Cell<Allowance>,
    /// Memory use at the start of the run.
    begun: Cell<usize>,
    /// What the host has space for beyond the last check.
    step: Cell<usize>,
    /// Memory use at the last check.
    checked: Cell<usize>,
    /// Memory use above which garbage is collected.
    collect_above: Cell<usize>,
    /// Memory use above which [`Budget::check`] has something to do.
    check_above: Cell<usize>,
    pub(crate) gauge: Gauge,
}

impl Budget {
    /// A budget without a limit.
    pub(crate) fn new(total: Arc<AtomicUsize>) -> Self {
        Self {
            allowance: Cell::new(Allowance { limit: usize::MAX, overdraft: 0 }),
            begun: Cell::new(0),
            step: Cell::new(usize::MAX),
            checked: Cell::new(0),
            collect_above: Cell::new(usize::MAX),
            check_above: Cell::new(usize::MAX),
            gauge: Gauge { total, reported: Cell::new(0) },
        }
    }

    /// Begins a run in a runtime that uses `used` bytes.
    pub(crate) fn begin(&self, used: usize, allowance: Allowance, host: &mut dyn Host) {
        self.allowance.set(allowance);
        self.begun.set(used);
        self.checked.set(used);
        // Without space, the run fails at its first large allocation.
        self.reserve(host);
        self.plan_collection(used);
        self.plan_check(used);
    }

    /// Asks the host for the memory that was in use at the last check, and returns whether it has
    /// that. The [ceiling](Budget::ceiling) may change.
    pub(crate) fn reserve(&self, host: &mut dyn Host) -> bool {
        let step = host.reserve(self.checked.get().saturating_sub(self.begun.get()));
        self.step.set(step.unwrap_or(0).max(STEP_BYTES_MIN));
        step.is_some()
    }

    /// Raises the limit of the current run.
    #[inline]
    pub(crate) fn extend(&self, bytes: usize) {
        let Allowance { limit, overdraft } = self.allowance.get();
        self.allowance.set(Allowance { limit: limit.saturating_add(bytes), overdraft });
    }

    /// The limit for the allocator.
    pub(crate) fn ceiling(&self) -> usize {
        let Allowance { limit, overdraft } = self.allowance.get();
        let checked = self.checked.get();
        limit.max(checked.min(limit) + overdraft).min(checked.saturating_add(self.step.get()))
    }

    /// Whether [`Budget::check`] has something to do.
    #[inline]
    pub(crate) fn is_due(&self, lua: &Lua) -> bool {
        lua.used_memory() > self.check_above.get()
    }

    /// Collects garbage if there may be much, and fails if the run exceeds its limit without it.
    /// The [ceiling](Budget::ceiling) may change.
    #[inline]
    pub(crate) fn check(&self, lua: &Lua) -> Result<()> {
        if self.is_due(lua) { self.check_now(lua) } else { Ok(()) }
    }

    #[cold]
    fn check_now(&self, lua: &Lua) -> Result<()> {
        if lua.used_memory() > self.collect_above.get() {
            collect_garbage(lua)?;
            self.plan_collection(lua.used_memory());
        }
        let used = lua.used_memory();
        self.plan_check(used);
        self.gauge.set(used);
        if used > self.collect_above.get() {
            return Err(Error::MemoryError("not enough memory".into()));
        }
        Ok(())
    }

    /// Plans to collect when half of the free memory is used. A run above its limit collects at
    /// every safepoint, so it continues only if a `pcall` releases the excess.
    fn plan_collection(&self, used: usize) {
        let Allowance { limit, overdraft } = self.allowance.get();
        self.collect_above.set(match limit.checked_sub(used) {
            Some(free) => {
                // An extended limit is no reason to keep more garbage than there are values.
                // Nor should the host make space for garbage.
                let spare = overdraft.min(self.step.get() / GARBAGE_STEP_PART);
                let garbage = (free / 2).min(used.max(spare));
                used + garbage.max(GARBAGE_BYTES_MIN.min(overdraft))
            }
            None => limit,
        });
    }

    fn plan_check(&self, used: usize) {
        self.checked.set(used);
        self.check_above.set(self.collect_above.get().min(used + MEMORY_CHECK_BYTES));
    }
}

/// A runtime's part of a total that several runtimes share. Dropping it removes that part.
pub(crate) struct Gauge {
    total: Arc<AtomicUsize>,
    reported: Cell<usize>,
}

impl Gauge {
    /// Reports the memory in use. It changes by whole pages, so most runs leave the total alone.
    #[inline]
    pub(crate) fn set(&self, bytes: usize) {
        let before = self.reported.replace(bytes);
        if before != bytes {
            self.total.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Gauge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Collects all garbage and keeps Luau's own collector stopped, whose cycles would traverse all
/// libraries again and again.
pub(crate) fn collect_garbage(lua: &Lua) -> Result<()> {
    lua.expire_registry_values();
    lua.gc_collect()?;
    lua.gc_stop();
    Ok(())
}

/// Sets the limit of the allocator; 0 removes it.
pub(crate) fn limit_allocator(lua: &Lua, bytes: usize) {
    // It fails only in runtimes that do not own their memory.
    let _ = lua.set_memory_limit(bytes);
}
