//! Measures the recent load of the workers' threads and the machine with the kernel's counters.
//! Decides nothing.

use super::load::Demand;
use crate::limits::{LOAD_LIGHT_BATCHES, LOAD_LIGHT_NANOS, LOAD_LIGHT_SAMPLES};
use crabcache_common::clock;
use std::fs;

/// Reads the kernel's counters and computes the difference between two calls.
#[derive(Debug)]
pub struct DemandMeter {
    threads: Vec<libc::pid_t>,
    before: Option<Counters>,
    batches: u64,
    /// The CPU time of the first worker when it was last read.
    first_ran: u64,
    /// For how many further calls a few batches count as light load.
    light_samples: u32,
}

#[derive(Clone, Copy, Debug)]
struct Counters {
    nanos: u64,
    active: usize,
    /// Nanoseconds that the active workers ran, and that they waited for a core.
    ran: u64,
    waited: u64,
    /// Idle nanoseconds of all cores.
    idle: u64,
}

impl DemandMeter {
    /// Creates a meter for the threads of the workers, in order.
    pub fn new(threads: Vec<libc::pid_t>) -> DemandMeter {
        DemandMeter { threads, before: None, batches: 0, first_ran: 0, light_samples: 0 }
    }

    /// Whether the first worker has served nothing since the last call, by its number of batches,
    /// or has used little CPU time. The next look then begins anew.
    pub fn is_at_rest(&mut self, batches: u64) -> bool {
        let new = batches.abs_diff(std::mem::replace(&mut self.batches, batches));
        let few = if self.light_samples > 0 { LOAD_LIGHT_BATCHES } else { 0 };
        self.light_samples = self.light_samples.saturating_sub(1);
        let is_at_rest = new <= few || self.is_light();
        if is_at_rest {
            self.before = None;
        }
        is_at_rest
    }

    /// Takes one system call, where a look takes about ten.
    fn is_light(&mut self) -> bool {
        let ran = self.threads.first().and_then(|thread| clock::nanos_of_thread(*thread));
        let is_light = ran.is_some_and(|ran| {
            ran.saturating_sub(std::mem::replace(&mut self.first_ran, ran)) < LOAD_LIGHT_NANOS
        });
        self.light_samples = if is_light { LOAD_LIGHT_SAMPLES } else { 0 };
        is_light
    }

    /// Load of the first `active` workers and the machine since the last call. `None` if the kernel
    /// provides no counters, or if the number of active workers has changed.
    pub fn look(&mut self, nanos: u64, active: usize) -> Option<Demand> {
        let now = self.read(nanos, active);
        let before = std::mem::replace(&mut self.before, now);
        let (now, before) = (now?, before?);
        let passed = now.nanos.checked_sub(before.nanos).filter(|&p| p > 0)? as f64;
        if now.active != before.active {
            return None;
        }
        let cores = |now: u64, before: u64| now.saturating_sub(before) as f64 / passed;
        Some(Demand {
            busy: cores(now.ran, before.ran),
            delayed: cores(now.waited, before.waited),
            idle: cores(now.idle, before.idle),
        })
    }

    /// Whether the kernel provided no counters at the last call.
    pub fn is_blind(&self) -> bool {
        self.before.is_none()
    }

    fn read(&self, nanos: u64, active: usize) -> Option<Counters> {
        let (mut ran, mut waited) = (0, 0);
        for thread in self.threads.iter().take(active) {
            let text = fs::read_to_string(format!("/proc/self/task/{thread}/schedstat")).ok()?;
            let mut fields = text.split_ascii_whitespace().map_while(|f| f.parse::<u64>().ok());
            ran += fields.next()?;
            waited += fields.next()?;
        }
        // Some kernels do not count here. A thread that has started must have run.
        (ran > 0).then_some(Counters { nanos, active, ran, waited, idle: idle_nanos()? })
    }
}

/// Idle nanoseconds of the machine's cores since it started.
fn idle_nanos() -> Option<u64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let fields = text.lines().next()?.split_ascii_whitespace().skip(1);
    // user nice system idle iowait …, in ticks.
    let ticks: u64 = fields.skip(3).take(2).map_while(|f| f.parse::<u64>().ok()).sum();
    // SAFETY: only reads a setting of the system.
    let per_second = u64::try_from(unsafe { libc::sysconf(libc::_SC_CLK_TCK) }).ok()?.max(1);
    Some(ticks * (1_000_000_000 / per_second))
}

#[cfg(test)]
mod tests {
    use super::DemandMeter;

    #[test]
    fn without_the_kernels_word_it_is_blind() {
        let mut meter = DemandMeter::new(vec![-1]);
        assert!(meter.look(1, 1).is_none() && meter.is_blind());
    }

    #[test]
    fn a_worker_without_work_rests() {
        let mut meter = DemandMeter::new(Vec::new());
        assert!(meter.is_at_rest(0) && !meter.is_at_rest(1) && meter.is_at_rest(1));
    }
}
