//! Limits how much the source is asked for at once. Redis counts replies that it has not sent yet
//! against `maxmemory`, and evicts keys to make room for them.

use super::MigrateError;
use super::large::Kind;
use super::server::{Info, Server};
use crate::cli::client::Reply;
use crate::limits::operators::{
    MIGRATE_BUDGET_BYTES_MAX, MIGRATE_BUDGET_BYTES_MIN, MIGRATE_DUMP_BYTES_MAX,
    MIGRATE_PIECE_ELEMENTS_MAX,
};

/// A request may use this fraction of the source's free memory.
const FREE_MEMORY_PART: u64 = 4;

/// How much to request from the source at once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    /// For a pipeline of small keys. A larger key is read in pieces.
    pub(super) bytes: u64,
    /// For the DUMP of a large key that cannot be copied in pieces.
    pub(super) dump_bytes: u64,
}

impl Budget {
    /// What any source can afford.
    pub(super) const LEAST: Budget =
        Budget { bytes: MIGRATE_BUDGET_BYTES_MIN, dump_bytes: MIGRATE_BUDGET_BYTES_MIN };

    /// The budget for a source with this INFO, at a rate in bytes per second.
    pub(super) fn new(memory: &Info, rate: u64) -> Budget {
        let free = match (memory.number("maxmemory"), memory.number("used_memory")) {
            (Some(0), _) => u64::MAX,
            (Some(limit), Some(used)) => limit.saturating_sub(used),
            _ => 0,
        };
        let affordable = (free / FREE_MEMORY_PART).max(MIGRATE_BUDGET_BYTES_MIN);
        // The pause after a request stays short, so that the source does not close the connection.
        let paced = if rate == 0 { u64::MAX } else { rate / 4 };
        let bytes = affordable.min(paced).min(MIGRATE_BUDGET_BYTES_MAX);
        Budget { bytes, dump_bytes: affordable.min(MIGRATE_DUMP_BYTES_MAX) }
    }

    /// How many keys of these sizes fit into one pipeline; at least one.
    pub(super) fn keys_that_fit(self, sizes: impl Iterator<Item = u64>) -> usize {
        let totals = sizes.scan(0, |total: &mut u64, size| {
            *total = total.saturating_add(size);
            Some(*total)
        });
        totals.take_while(|total| *total <= self.bytes).count().max(1)
    }

    /// Estimates the size of each key without reading it.
    pub(super) fn sizes(
        self,
        source: &mut Server,
        keys: &[Vec<u8>],
    ) -> Result<Vec<u64>, MigrateError> {
        let samples = MIGRATE_PIECE_ELEMENTS_MAX.to_string();
        let commands = keys
            .iter()
            .map(|key| [b"MEMORY".as_slice(), b"USAGE", key, b"SAMPLES", samples.as_bytes()]);
        let size = |reply| match reply {
            Reply::Integer(bytes) => Some(bytes.unsigned_abs()),
            Reply::Null => Some(0),
            _ => None,
        };
        match source.pipeline(commands)?.into_iter().map(size).collect() {
            Some(sizes) => Ok(sizes),
            None => self.sizes_from_lengths(source, keys),
        }
    }

    /// Without MEMORY USAGE only the size of a string is known. A short collection gets a pipeline
    /// of its own, and a long one is read in pieces.
    fn sizes_from_lengths(
        self,
        source: &mut Server,
        keys: &[Vec<u8>],
    ) -> Result<Vec<u64>, MigrateError> {
        let types = source.pipeline(keys.iter().map(|key| [b"TYPE".as_slice(), key]))?;
        let kind = |reply: Reply| Kind::named(&reply.into_text().ok()?);
        let kinds: Vec<_> = types.into_iter().map(kind).collect();
        let command = |kind: &Option<Kind>| kind.map_or(b"TYPE".as_slice(), Kind::length_command);
        let lengths =
            source.pipeline(kinds.iter().zip(keys).map(|(kind, key)| [command(kind), key]))?;
        let size = |(kind, length): (Option<Kind>, Reply)| match (kind, length.into_integer()) {
            (Some(Kind::String), Ok(bytes)) => bytes.unsigned_abs(),
            (_, Ok(elements)) if elements.unsigned_abs() > MIGRATE_PIECE_ELEMENTS_MAX => u64::MAX,
            _ => self.bytes,
        };
        Ok(kinds.into_iter().zip(lengths).map(size).collect())
    }
}

/// How many elements of a collection to request next. It starts with one and at most doubles, since
/// the size of an element is known only once it has been read.
#[derive(Debug)]
pub(super) struct Window {
    bytes: u64,
    /// The limit that the collection's average element sets.
    elements_max: u64,
    elements: u64,
}

impl Window {
    /// For a collection of about `size` bytes, `u64::MAX` if unknown, in `length` elements.
    pub(super) fn new(budget: Budget, size: u64, length: u64) -> Window {
        let average = if size == u64::MAX { 1 } else { (size / length.max(1)).max(1) };
        let elements_max = (budget.bytes / average).clamp(1, MIGRATE_PIECE_ELEMENTS_MAX);
        Window { bytes: budget.bytes, elements_max, elements: 1 }
    }

    pub(super) fn elements(&self) -> u64 {
        self.elements
    }

    /// Adapts to the largest element of the last piece.
    pub(super) fn adapt(&mut self, largest_bytes: usize) {
        let fitting = self.bytes / (largest_bytes as u64).max(1);
        self.elements = fitting.min(2 * self.elements).clamp(1, self.elements_max);
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, Info, Window};

    const MIB: u64 = 1 << 20;

    fn budget(limit: u64, used: u64, rate: u64) -> Budget {
        let fields = [("maxmemory", limit), ("used_memory", used)];
        Budget::new(&Info(fields.map(|(name, n)| (name.to_owned(), n.to_string())).into()), rate)
    }

    #[test]
    fn budget_follows_free_memory_and_rate() {
        assert_eq!(budget(0, 100 * MIB, 0).bytes, 4 * MIB);
        assert_eq!(budget(100 * MIB, 96 * MIB, 0).bytes, MIB);
        assert_eq!(budget(100 * MIB, 101 * MIB, 0).bytes, 64 << 10);
        assert_eq!(budget(0, 0, MIB).bytes, MIB / 4);
        assert_eq!(Budget::new(&Info::default(), 0).bytes, 64 << 10);
    }

    #[test]
    fn large_values_after_small_ones_end_the_pipeline() {
        let budget = budget(100 * MIB, 96 * MIB, 0);
        assert_eq!(budget.keys_that_fit([10, 10, MIB / 2, MIB / 2, 10].into_iter()), 3);
        assert_eq!(budget.keys_that_fit([u64::MAX, 10].into_iter()), 1);
    }

    #[test]
    fn window_widens_slowly_and_narrows_at_once() {
        let mut window = Window::new(budget(0, 0, 0), u64::MAX, 1_000_000);
        let widths = [10, 10, 10, 2 << 20, 10].map(|largest| {
            window.adapt(largest);
            window.elements()
        });
        assert_eq!(widths, [2, 4, 8, 2, 4]);
    }
}
