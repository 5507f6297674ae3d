//! The knowledge of W-TinyLFU: how often keys were requested, which ones were rejected recently,
//! and how large the window should be. Decides from numbers; moves no items.
//!
//! The window follows the density of hits: the region in which a byte earns more hits grows
//! (Caffeine's climber; Einziger, Eytan, Friedman, Manes: Adaptive Software Cache Management,
//! Middleware 2018).

use super::segments::Region;
use super::sketch::{Ghosts, Sketch};
use crate::engine::Policy;
use bytes::Bytes;

const WINDOW_START: f64 = 0.10;
const WINDOW_MIN: f64 = 0.02;
const WINDOW_MAX: f64 = 0.80;
/// Requests per item after which the window is adjusted.
const SAMPLE_PER_ITEM: u64 = 4;
/// Largest adjustment, as a share of the capacity.
const STEP_MAX: f64 = 0.30;
/// Adjustment per unit of error, as a share of the capacity.
const GAIN: f64 = 0.06;

/// Most additional rounds of the hand that a small item survives in the main region without being
/// requested.
const CHANCES_MAX: u32 = 2;

/// Requests within the window from which a key counts as regularly used.
const REGULAR_REFERENCES: u8 = 3;

/// One of two items of which one will be evicted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contender {
    /// Hash of the key.
    pub(super) hash: u64,
    /// Its share of the limit; at least 1.
    pub(super) size: u64,
    /// Number of requests since it was stored or the hand last passed it.
    pub(super) references: u8,
    /// Whether it is a collection. Its loss costs more than one miss, since it is rebuilt by many
    /// commands or, like a queue, not at all.
    pub(super) is_collection: bool,
}

impl Contender {
    /// Whether it is used so regularly that its size must not count against it. Frequencies
    /// saturate, so otherwise no amount of use could save a large key.
    fn outlives(self, victim: Contender) -> bool {
        let needed = if self.is_collection { 1 } else { REGULAR_REFERENCES };
        self.size > victim.size && victim.references == 0 && self.references >= needed
    }
}

/// The statistics of the policy.
#[derive(Debug)]
pub(super) struct Admission {
    sketch: Sketch,
    ghosts: Option<Ghosts>,
    window: f64,
    adaptive: bool,
    requests: u64,
    hits: [u64; 2],
    admitted: u64,
    rejected: u64,
}

/// Wraps statistics that are no longer needed as garbage, so that they are dropped without a lock.
struct Outgrown(Admission);

impl AsRef<[u8]> for Outgrown {
    fn as_ref(&self) -> &[u8] {
        let Outgrown(Admission { .. }) = self;
        &[]
    }
}

impl Admission {
    /// The statistics that a policy needs for about `items` items, if it needs any.
    pub(super) fn of(policy: Policy, items: usize) -> Option<Admission> {
        match policy {
            Policy::CacheEntries | Policy::TinyLfu => Some(Admission::adaptive(items)),
            Policy::AllKeysLfu => Some(Admission::by_frequency(items)),
            _ => None,
        }
    }

    /// For about `items` items, with an adaptive window and half as many ghosts.
    pub(super) fn adaptive(items: usize) -> Admission {
        Admission {
            sketch: Sketch::new(items),
            ghosts: Some(Ghosts::new(items / 2)),
            window: WINDOW_START,
            adaptive: true,
            requests: 0,
            hits: [0; 2],
            admitted: 0,
            rejected: 0,
        }
    }

    /// For about `items` items, using frequency alone: the smallest window and no ghosts.
    pub(super) fn by_frequency(items: usize) -> Admission {
        let ghosts = None;
        Admission { ghosts, window: WINDOW_MIN, adaptive: false, ..Admission::adaptive(items) }
    }

    /// Converts it into garbage, because returning its pages takes long.
    pub(super) fn into_garbage(self) -> Bytes {
        Bytes::from_owner(Outgrown(self))
    }

    /// Memory used.
    pub(super) fn bytes(&self) -> usize {
        self.sketch.bytes() + self.ghosts.as_ref().map_or(0, Ghosts::bytes)
    }

    /// Number of items that the sketch is made for.
    pub(super) fn capacity(&self) -> usize {
        self.sketch.capacity()
    }

    /// Number of accepted and rejected candidates.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.admitted, self.rejected)
    }

    /// Counts a request for a key: a hit in a region, or a write.
    #[inline]
    pub(super) fn accessed(&mut self, hash: u64, hit: Option<Region>) {
        self.sketch.count(hash);
        if let Some(region) = hit {
            // Hits among replicas say nothing about how window and main region should be divided.
            if let Some(hits) = self.hits.get_mut(region as usize) {
                *hits += 1;
            }
            self.requests += 1;
        }
    }

    /// Counts a miss.
    #[inline]
    pub(super) fn missed(&mut self) {
        self.requests += 1;
    }

    /// Approximate number of recent requests for a key.
    #[inline]
    pub(super) fn estimate(&self, hash: u64) -> u8 {
        self.sketch.estimate(hash)
    }

    /// Whether a new key was rejected recently and should go directly to the main region.
    #[inline]
    pub(super) fn was_rejected(&mut self, hash: u64) -> bool {
        self.ghosts.as_mut().is_some_and(|g| g.take(hash))
    }

    /// Whether the candidate should replace the victim, because it is requested more often in
    /// relation to its size. This maximises the hits per byte (GDSF; Cherkasova: Improving WWW
    /// Proxies Performance with Greedy-Dual-Size-Frequency Caching Policy, 1998). When only
    /// frequency counts, sizes are ignored.
    pub(super) fn admit(&mut self, candidate: Contender, victim: Contender) -> bool {
        let size = |contender: Contender| if self.adaptive { contender.size } else { 1 };
        // Add half a request, so that the size also counts for keys that the sketch has never seen.
        let worth = |contender: Contender, other: Contender| {
            u128::from(2 * u64::from(self.sketch.estimate(contender.hash)) + 1)
                * u128::from(size(other))
        };
        let admit =
            worth(candidate, victim) > worth(victim, candidate) || candidate.outlives(victim);
        if admit {
            self.admitted += 1;
        } else {
            self.rejected += 1;
            if let Some(ghosts) = &mut self.ghosts {
                ghosts.insert(candidate.hash);
            }
        }
        admit
    }

    /// Number of rounds of the hand that an item of `size` survives in the main region without
    /// being requested: one more for each factor of four by which it is smaller than the mean
    /// there, since small items can wait longer for their next hit (as in GDSF, see above).
    pub(super) fn chances(&self, size: u64, mean: u64) -> u8 {
        let factor = if self.adaptive { mean / size.max(1) } else { 1 };
        (factor.checked_ilog2().unwrap_or(0) / 2).min(CHANCES_MAX) as u8
    }

    /// Wanted share of the window in the capacity.
    pub(super) fn window(&self) -> f64 {
        self.window
    }

    /// Adjusts the window if there were enough requests since the last time.
    pub(super) fn adapt(&mut self, items: u64, window_size: u64, main_size: u64) {
        if !self.adaptive || self.requests < SAMPLE_PER_ITEM * items.max(1) {
            return;
        }
        let [window_hits, main_hits] = std::mem::take(&mut self.hits);
        self.requests = 0;
        let density = |hits: u64, size: u64| (hits as f64 + 1.0) / (size as f64 + 1.0);
        let error = (density(window_hits, window_size) / density(main_hits, main_size)).ln();
        let step = (error.abs() * GAIN).min(STEP_MAX).copysign(error);
        self.window = (self.window + step).clamp(WINDOW_MIN, WINDOW_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::{Admission, Contender};

    fn asked(admission: &mut Admission, hash: u64, size: u64, times: u32) -> Contender {
        (0..times).for_each(|_| admission.accessed(hash, None));
        Contender { hash, size, references: 0, is_collection: false }
    }

    #[test]
    fn a_byte_is_to_earn_the_most_hits() {
        let mut admission = Admission::adaptive(1000);
        let large = asked(&mut admission, 1 << 40, 64 * 1024, 6);
        let small = asked(&mut admission, 2 << 40, 1024, 2);
        let equal = asked(&mut admission, 3 << 40, 1024, 2);
        assert!(admission.admit(small, large), "fewer requests, but far fewer bytes");
        assert!(!admission.admit(large, small));
        assert!(!admission.admit(small, equal), "nobody goes without a reason");
    }

    #[test]
    fn what_is_small_beside_others_has_more_chances() {
        let admission = Admission::adaptive(1000);
        let chances: Vec<u8> =
            [1, 16, 63, 64, 65, 256, 999].map(|size| admission.chances(size, 256)).into();
        assert_eq!(chances, [2, 2, 1, 1, 0, 0, 0]);
        assert_eq!(admission.chances(0, 0), 0);
        assert_eq!(Admission::by_frequency(1000).chances(1, 256), 0);
    }

    #[test]
    fn by_frequency_alone_sizes_do_not_count() {
        let mut admission = Admission::by_frequency(1000);
        let large = asked(&mut admission, 1 << 40, 64 * 1024, 6);
        let small = asked(&mut admission, 2 << 40, 1024, 2);
        assert!(admission.admit(large, small));
        assert!(!admission.admit(small, large));
    }
}
