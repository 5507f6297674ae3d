//! Decides whether the next commands of a connection run, wait or are refused. Reads no clock.

use super::bucket::{Bucket, Grant};
use crate::limits::rates::{UNPAID_MAX, UNPAID_PAUSE_NANOS};
use std::fmt;
use std::sync::Arc;

/// The rate limits of one connection. Times are monotonic nanoseconds.
#[derive(Debug)]
pub struct Throttle {
    /// Each command takes a token from all of them.
    buckets: Vec<Arc<Bucket>>,
    /// Tokens that it has taken and not used yet.
    credit: usize,
    /// Until when it is suspended.
    ready_nanos: u64,
    /// How long the commands that it has received were delayed. A pipeline shares `guard.wait`.
    waited_nanos: u64,
    /// Commands that were answered without a token since the last suspension for that.
    unpaid: usize,
}

/// What happens to the next commands.
#[derive(Debug)]
pub enum Verdict {
    /// So many of them run now.
    Run(usize),
    /// The connection is suspended until [`Throttle::ready_nanos`].
    Wait,
    /// They have waited long enough. Report their number to [`Throttle::note_unpaid`].
    Refuse(Shortage),
}

/// The lack of a token. `Display` gives the error reply.
#[derive(Debug)]
pub struct Shortage {
    /// The bucket that is empty.
    pub bucket: Arc<Bucket>,
    retry_nanos: u64,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.retry_nanos.div_ceil(1_000_000).max(1);
        write!(f, "THROTTLED retry in {ms} ms: {}", self.bucket)
    }
}

impl Throttle {
    /// Creates the state of a connection that these buckets limit.
    pub fn new(buckets: Vec<Arc<Bucket>>) -> Throttle {
        Throttle { buckets, credit: 0, ready_nanos: 0, waited_nanos: 0, unpaid: 0 }
    }

    /// Until when the connection is suspended.
    pub fn ready_nanos(&self) -> u64 {
        self.ready_nanos
    }

    /// Decides about `wanted` commands, which may be delayed by `wait` in all.
    pub fn admit(&mut self, wanted: usize, now: u64, wait: u64) -> Verdict {
        if self.unpaid >= UNPAID_MAX {
            self.pause_for_unpaid(now);
        }
        if self.credit == 0 && self.ready_nanos <= now {
            let patience = wait.saturating_sub(self.waited_nanos);
            match self.take(wanted, now, patience) {
                Ok(grant) => (self.credit, self.ready_nanos) = (grant.count, grant.ready_nanos),
                Err(shortage) if patience == 0 => return Verdict::Refuse(shortage),
                // An early error would only make the client ask again sooner.
                Err(_) => self.ready_nanos = now.saturating_add(patience),
            }
            self.waited_nanos += self.ready_nanos - now;
        }
        if self.ready_nanos > now {
            return Verdict::Wait;
        }
        let count = self.credit.min(wanted);
        self.credit -= count;
        Verdict::Run(count)
    }

    /// Decides about one command that cannot be submitted again: after [`Verdict::Wait`] it runs.
    pub fn admit_once(&mut self, now: u64, wait: u64) -> Verdict {
        if self.credit > 0 {
            self.credit -= 1;
        } else {
            match self.take(1, now, wait) {
                Ok(grant) => self.ready_nanos = grant.ready_nanos,
                Err(shortage) => return Verdict::Refuse(shortage),
            }
        }
        if self.ready_nanos > now { Verdict::Wait } else { Verdict::Run(1) }
    }

    /// Keeps the tokens of commands that were admitted but not executed.
    pub fn refund(&mut self, count: usize) {
        self.credit += count;
    }

    /// Counts commands that were answered without a token.
    pub fn note_unpaid(&mut self, count: usize) {
        self.unpaid += count;
    }

    /// Whether [`Throttle::catch_up`] must be called once all received commands are answered.
    pub fn is_behind(&self) -> bool {
        self.waited_nanos > 0 || self.unpaid > 0
    }

    /// Notes that all received commands are answered. Returns whether the connection is suspended.
    pub fn catch_up(&mut self, now: u64) -> bool {
        let pauses = self.unpaid > 0;
        if pauses {
            self.pause_for_unpaid(now);
        }
        self.waited_nanos = 0;
        pauses
    }

    fn pause_for_unpaid(&mut self, now: u64) {
        (self.unpaid, self.ready_nanos) = (0, now + UNPAID_PAUSE_NANOS);
    }

    /// Takes the same number of tokens from all buckets.
    fn take(&self, wanted: usize, now: u64, patience: u64) -> Result<Grant, Shortage> {
        let mut all = Grant { count: wanted, ready_nanos: now };
        for (i, bucket) in self.buckets.iter().enumerate() {
            let taken = bucket.take(all.count, now, patience);
            let surplus = all.count - taken.map_or(0, |grant| grant.count);
            self.buckets[..i].iter().for_each(|earlier| earlier.put_back(surplus));
            let Grant { count, ready_nanos } =
                taken.map_err(|retry_nanos| Shortage { bucket: bucket.clone(), retry_nanos })?;
            all = Grant { count, ready_nanos: ready_nanos.max(all.ready_nanos) };
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Bucket, Throttle, UNPAID_MAX, Verdict};
    use crate::guard::Subject;

    const SECOND: u64 = 1_000_000_000;

    fn bucket(name: &str, rate: u32) -> Arc<Bucket> {
        Arc::new(Bucket::new(Subject::User(name.into()), rate.try_into().unwrap()))
    }

    #[test]
    fn a_pipeline_shares_one_wait() {
        let (mut throttle, mut now, mut run) = (Throttle::new(vec![bucket("app", 4)]), 0, 0);
        let shortage = loop {
            match throttle.admit(64, now, SECOND) {
                Verdict::Run(count) => run += count,
                Verdict::Wait => now = throttle.ready_nanos(),
                Verdict::Refuse(shortage) => break shortage,
            }
        };
        assert_eq!((run, now), (8, SECOND));
        assert_eq!(shortage.to_string(), "THROTTLED retry in 250 ms: user app, 4 commands/s");
        assert!(!throttle.catch_up(now));
        assert!(matches!(throttle.admit(1, now, SECOND), Verdict::Wait));
    }

    #[test]
    fn refusals_are_paced_and_cost_the_other_bucket_nothing() {
        let wide = bucket("wide", 100);
        let mut throttle = Throttle::new(vec![wide.clone(), bucket("narrow", 1)]);
        assert!(matches!(throttle.admit(64, 0, 0), Verdict::Run(1)));
        assert!(matches!(throttle.admit(64, 0, 0), Verdict::Refuse(_)));
        throttle.note_unpaid(UNPAID_MAX);
        assert!(matches!(throttle.admit(64, 0, 0), Verdict::Wait));
        assert_eq!(wide.take(100, 0, 0).map(|grant| grant.count), Ok(99));
    }
}
