//! The CrabCache node that receives the keys, and the limits that it sets.

use super::MigrateError;
use super::endpoint::Endpoint;
use super::outcome::Outcome;
use super::report::Report;
use super::server::{Server, Side};
use crate::clock;
use crate::limits::operators::MIGRATE_CLOCK_TOLERANCE_MS;
use crate::limits::{VALUE_BYTES_MAX, VALUE_BYTES_MAX_RELAXED};

pub(super) struct Target {
    pub(super) server: Server,
    pub(super) run_id: Option<String>,
    /// Longest value that it accepts. A longer one makes it close the connection.
    value_bytes_max: usize,
    clock_offset_ms: i64,
    /// Its evictions before the migration.
    evicted_keys: u64,
}

impl Target {
    pub(super) fn connect(endpoint: Endpoint) -> Result<Target, MigrateError> {
        let mut server = Server::new(Side::Target, endpoint);
        let info = server.info(&[])?;
        let limit = server.call(&[b"CONFIG", b"GET", b"proto-max-bulk-len"])?;
        let limit =
            limit.field("proto-max-bulk-len").and_then(|v| v.into_text().ok()?.parse().ok());
        Ok(Target {
            run_id: info.text("run_id").map(str::to_owned),
            value_bytes_max: limit.unwrap_or(VALUE_BYTES_MAX),
            clock_offset_ms: server.clock_offset_ms()?.unwrap_or(0),
            evicted_keys: info.number("evicted_keys").unwrap_or(0),
            server,
        })
    }

    /// Checks that the target accepts a value of this length.
    pub(super) fn check_length(&self, bytes: usize) -> Result<(), Outcome> {
        if bytes <= self.value_bytes_max {
            return Ok(());
        }
        let (limit, highest) = (self.value_bytes_max >> 20, VALUE_BYTES_MAX_RELAXED >> 20);
        let advice = match limit < highest {
            true => format!("; server.validation = \"relaxed\" raises it to {highest} MiB"),
            false => String::new(),
        };
        Err(Outcome::Failed(format!("a value exceeds the target's limit of {limit} MiB{advice}")))
    }

    /// The time by the target's clock.
    pub(super) fn now_ms(&self) -> u64 {
        clock::now().0.saturating_add_signed(self.clock_offset_ms)
    }

    /// What to add to a time of a source with this clock offset; 0 if the clocks about agree.
    pub(super) fn clock_shift_ms(&self, source_offset_ms: Option<i64>) -> i64 {
        let shift = source_offset_ms.map(|source| self.clock_offset_ms.saturating_sub(source));
        shift.filter(|shift| shift.unsigned_abs() > MIGRATE_CLOCK_TOLERANCE_MS).unwrap_or(0)
    }

    pub(super) fn check_no_evictions(&mut self, report: &mut Report) -> Result<(), MigrateError> {
        let evicted = self.server.info(&[b"stats"])?.number("evicted_keys").unwrap_or(0);
        if evicted > self.evicted_keys {
            report.problem(format!(
                "{} evicted {} keys during the copy: raise its memory.max_memory or \
                 memory.max_items",
                self.server,
                evicted - self.evicted_keys
            ));
        }
        Ok(())
    }
}
