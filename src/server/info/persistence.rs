//! INFO persistence. A snapshot stands for Redis's RDB file and for the result of an AOF rewrite;
//! the log stands for the AOF.

use super::Text;
use crabcache_common::metrics::{NodeFacts, Reading};

/// Longest estimate, for when loading has hardly begun.
const ETA_SECONDS_MAX: u64 = 24 * 3600;

pub(super) fn persistence(text: &mut Text, reading: &Reading) {
    let NodeFacts { saves, log, loading, .. } = &reading.facts;
    let seconds = |ms: Option<u64>| ms.map_or("-1".into(), |ms| (ms / 1000).to_string());
    let current = |wanted: bool| {
        let seconds = saves.current_seconds.filter(|_| wanted);
        seconds.map_or("-1".into(), |seconds| seconds.to_string())
    };
    let status = |is_good: bool| if is_good { "ok" } else { "err" };
    let (saved, is_rewrite) = (saves.last_error.is_none(), saves.rewrite_in_progress);
    text.fields(
        reading,
        "loading async_loading:0 current_cow_peak:0 current_cow_size:0 current_cow_size_age:0 \
         current_fork_perc:0.00 current_save_keys_processed:0 current_save_keys_total:0 \
         rdb_changes_since_last_save rdb_bgsave_in_progress rdb_last_save_time",
    );
    text.field("rdb_last_bgsave_status", status(saved));
    text.field("rdb_last_bgsave_time_sec", seconds(saves.last_ms));
    text.field("rdb_current_bgsave_time_sec", current(!is_rewrite));
    text.fields(reading, "rdb_saves rdb_last_cow_size:0 rdb_last_load_keys_expired:0");
    text.fields(reading, "rdb_last_load_keys_loaded aof_enabled aof_rewrite_in_progress");
    text.field("aof_rewrite_scheduled", u8::from(saves.rewrite_scheduled));
    text.field("aof_last_rewrite_time_sec", seconds(saves.last_ms.filter(|_| log.is_on())));
    text.field("aof_current_rewrite_time_sec", current(is_rewrite));
    text.field("aof_last_bgrewrite_status", status(saved));
    text.field("aof_rewrites", saves.rewrites);
    text.fields(reading, "aof_rewrites_consecutive_failures");
    text.field("aof_last_write_status", status(log.health.reason().is_none()));
    text.fields(
        reading,
        "aof_last_cow_size:0 module_fork_in_progress:0 module_fork_last_cow_size:0",
    );
    if log.is_on() {
        text.fields(reading, "aof_current_size aof_base_size aof_pending_rewrite:0");
        text.fields(reading, "aof_buffer_length");
        text.field("aof_pending_bio_fsync", u8::from(log.unsynced_bytes > 0));
        text.fields(reading, "aof_delayed_fsync");
    }
    if *loading {
        let (done, total) = (log.load.bytes, log.load.bytes_total);
        let share = if total == 0 { 0.0 } else { done as f64 / total as f64 * 100.0 };
        text.field("loading_start_time", reading.facts.started_ms / 1000);
        text.fields(reading, "loading_total_bytes loading_loaded_bytes loading_rdb_used_mem:0");
        text.field("loading_loaded_perc", format!("{:.2}", share.min(100.0)));
        let passed = reading.facts.uptime_seconds();
        text.field("loading_eta_seconds", eta_seconds(passed, done, total));
    }
}

/// How much longer loading takes if it goes on as it did. At least a second: clients wait for that
/// long before they ask again.
fn eta_seconds(passed: u64, done: u64, total: u64) -> u64 {
    let left = u128::from(total.saturating_sub(done));
    let seconds = u128::from(passed) * left / (u128::from(done) + 1);
    u64::try_from(seconds).unwrap_or(u64::MAX).clamp(1, ETA_SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::{ETA_SECONDS_MAX, eta_seconds};

    #[test]
    fn the_rest_takes_as_long_as_what_was_done() {
        assert_eq!(eta_seconds(10, 999, 2_999), 20);
        assert_eq!(eta_seconds(10, 500, 500), 1);
        assert_eq!(eta_seconds(0, 0, 1 << 40), 1);
        assert_eq!(eta_seconds(5, 0, 0), 1);
        assert_eq!(eta_seconds(5, 0, u64::MAX), ETA_SECONDS_MAX);
    }
}
