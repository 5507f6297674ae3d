//! Bounds the time and the memory that one command spends on documents.

use crate::Error;
use crate::limits::{COPIED_PER_SKIPPED, KEPT_MATCHES_MAX, VISIT_BYTES, WORK_BYTES, WORK_PASSES};
use std::cell::{Cell, RefCell};
use std::fmt;

/// See [`Budget::reserving`].
type Reserve = Box<dyn FnMut(usize, usize) -> bool + Send>;

/// The work that one command may still do, and the memory that it has reserved. The work grows with
/// each document that the command reads. By default, memory is unlimited.
pub struct Budget {
    /// Zero once it is exhausted.
    pub(crate) work_bytes: Cell<usize>,
    /// How many more matches may be stored.
    pub(crate) free_matches: Cell<usize>,
    used_bytes: Cell<usize>,
    /// The most that `used_bytes` has been.
    reserved_bytes: Cell<usize>,
    reserve: RefCell<Option<Reserve>>,
    is_out_of_memory: Cell<bool>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget {
            work_bytes: Cell::new(WORK_BYTES),
            free_matches: Cell::new(KEPT_MATCHES_MAX),
            used_bytes: Cell::new(0),
            reserved_bytes: Cell::new(0),
            reserve: RefCell::new(None),
            is_out_of_memory: Cell::new(false),
        }
    }
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget")
            .field("work_bytes", &self.work_bytes)
            .field("used_bytes", &self.used_bytes)
            .finish_non_exhaustive()
    }
}

impl Budget {
    /// A budget that calls `reserve` with the number of further bytes before it allocates them, and
    /// with the number that the command is known to need afterwards. If that returns `false`, the
    /// operation fails with [`Error::OutOfMemory`].
    pub fn reserving(reserve: impl FnMut(usize, usize) -> bool + Send + 'static) -> Budget {
        Budget { reserve: RefCell::new(Some(Box::new(reserve))), ..Budget::default() }
    }

    /// Allows the work for a document of this length.
    pub fn grant(&self, len: usize) {
        self.work_bytes.set(self.work_bytes.get().saturating_add(len * WORK_PASSES));
    }

    /// Counts the work of copying this many bytes.
    ///
    /// # Errors
    /// When the budget is exhausted.
    pub fn copy(&self, bytes: usize) -> Result<(), Error> {
        self.spend(bytes / COPIED_PER_SKIPPED);
        self.check()
    }

    pub(crate) fn spend(&self, bytes: usize) {
        let left = self.work_bytes.get().saturating_sub(bytes);
        self.work_bytes.set(left.saturating_sub(VISIT_BYTES));
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.work_bytes.get() {
            0 if self.is_out_of_memory.get() => Err(Error::OutOfMemory),
            0 => Err(Error::TooComplex),
            _ => Ok(()),
        }
    }

    /// Reserves memory that is about to be allocated.
    ///
    /// # Errors
    /// When there is not enough. That also exhausts the budget.
    #[inline]
    pub fn reserve(&self, bytes: usize) -> Result<(), Error> {
        self.reserve_total(self.used_bytes.get().saturating_add(bytes))
    }

    /// Like [`Budget::reserve`], when the command holds `bytes` in all and has freed the rest.
    pub fn reserve_total(&self, bytes: usize) -> Result<(), Error> {
        self.raise(bytes, 0)
    }

    /// Like [`Budget::reserve`], and fails as well if there would be no memory for `later` bytes.
    pub(crate) fn reserve_before(&self, bytes: usize, later: usize) -> Result<(), Error> {
        self.raise(self.used_bytes.get().saturating_add(bytes), later)
    }

    fn raise(&self, bytes: usize, later: usize) -> Result<(), Error> {
        if let missing @ 1.. = bytes.saturating_sub(self.reserved_bytes.get()) {
            if self.reserve.borrow_mut().as_mut().is_some_and(|reserve| !reserve(missing, later)) {
                self.is_out_of_memory.set(true);
                self.work_bytes.set(0);
                return Err(Error::OutOfMemory);
            }
            self.reserved_bytes.set(bytes);
        }
        self.used_bytes.set(bytes);
        Ok(())
    }

    /// Notes that memory was freed. It stays reserved for later allocations.
    pub fn release(&self, bytes: usize) {
        self.used_bytes.set(self.used_bytes.get().saturating_sub(bytes));
    }

    /// Sets the freed memory aside, for work that will be repeated without this budget.
    pub(crate) fn retain_released(&self) {
        self.used_bytes.set(self.reserved_bytes.get());
    }
}
