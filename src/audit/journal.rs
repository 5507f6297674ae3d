//! Decides which events become entries: merges repetitions and limits floods. Does no I/O and reads
//! no clock.

use super::{Entry, Event, Kind, Stamp, Via};
use crate::limits::audit::{LINES_PER_SECOND_MAX, MERGED_MAX, MERGED_MS, QUEUED_MAX, RECENT_MAX};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

/// What repetitions of an event have in common: all but the time and the client's port.
type Identity = (Option<IpAddr>, Via, [Option<String>; 2], [String; 2]);

/// The repetitions of an event since its last line.
#[derive(Debug)]
struct Repeats {
    since_ms: u64,
    /// The latest one, with their number.
    latest: Option<Entry>,
}

/// The state of one kind of event, so that a flood of one kind hides no other.
#[derive(Debug, Default)]
struct Lane {
    second: u64,
    lines: u32,
    repeats: BTreeMap<Identity, Repeats>,
}

/// The entries that wait to be written, and the latest ones.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) queued: Vec<Arc<Entry>>,
    pub(super) recent: VecDeque<Arc<Entry>>,
    /// The number of changes among those.
    recent_changes: usize,
    /// All events that were dropped.
    pub(super) dropped: u64,
    /// The entry that reports those dropped since the last report.
    unreported: Option<Entry>,
    lanes: BTreeMap<Kind, Lane>,
}

impl Journal {
    /// Adds an event, and returns whether it has become an entry. With `merges`, a repetition is
    /// only counted.
    pub(super) fn add(&mut self, event: &Event<'_>, stamp: Stamp, merges: bool) -> bool {
        let entry = Entry::new(event, stamp);
        if event.kind == Kind::Change {
            self.push(entry);
            return true;
        }
        let (lane, now_ms) = (self.lanes.entry(event.kind).or_default(), stamp.monotonic_ms);
        let identity = merges.then(|| identity(&entry));
        if let Some(repeats) = identity.as_ref().and_then(|it| lane.repeats.get_mut(it)) {
            let count = repeats.latest.as_ref().map_or(0, |latest| latest.count) + 1;
            repeats.latest = Some(Entry { count, ..entry });
            return false;
        }
        if lane.second < now_ms / 1000 {
            (lane.second, lane.lines) = (now_ms / 1000, 0);
        }
        if lane.lines >= LINES_PER_SECOND_MAX || self.queued.len() >= QUEUED_MAX {
            self.count_dropped(stamp);
            return false;
        }
        lane.lines += 1;
        if let Some(identity) = identity.filter(|_| lane.repeats.len() < MERGED_MAX) {
            lane.repeats.insert(identity, Repeats { since_ms: now_ms, latest: None });
        }
        self.push(entry);
        true
    }

    fn count_dropped(&mut self, stamp: Stamp) {
        const REPORT: Event<'static> = Event {
            kind: Kind::Dropped,
            user: None,
            address: None,
            via: Via::Node,
            command: "",
            object: None,
            request_id: None,
            outcome: "too many logins, denials or reads: some were not recorded",
        };
        self.dropped += 1;
        let first = || Entry { count: 0, ..Entry::new(&REPORT, stamp) };
        self.unreported.get_or_insert_with(first).count += 1;
    }

    /// Adds entries for dropped events, and for the repetitions that are due at this time.
    pub(super) fn report(&mut self, monotonic_ms: u64) {
        let mut due: Vec<Entry> = self.unreported.take().into_iter().collect();
        for lane in self.lanes.values_mut() {
            lane.repeats.retain(|_, repeats| {
                if monotonic_ms.saturating_sub(repeats.since_ms) < MERGED_MS {
                    return true;
                }
                let continues = repeats.latest.is_some();
                due.extend(repeats.latest.take());
                repeats.since_ms = monotonic_ms;
                continues
            });
        }
        due.into_iter().for_each(|entry| self.push(entry));
    }

    fn push(&mut self, entry: Entry) {
        if self.recent.len() >= RECENT_MAX {
            // Any client can cause denials, so changes keep half of the places.
            let has_many_changes = self.recent_changes > RECENT_MAX / 2;
            let may_go = |it: &Arc<Entry>| has_many_changes || it.kind != Kind::Change;
            let removed = self.recent.remove(self.recent.iter().position(may_go).unwrap_or(0));
            self.recent_changes -= usize::from(removed.is_some_and(|it| it.kind == Kind::Change));
        }
        self.recent_changes += usize::from(entry.kind == Kind::Change);
        let entry = Arc::new(entry);
        self.recent.push_back(entry.clone());
        self.queued.push(entry);
    }
}

fn identity(entry: &Entry) -> Identity {
    let Entry { address, via, user, object, command, outcome, .. } = entry.clone();
    (address.map(|address| address.ip()), via, [user, object], [command, outcome])
}

#[cfg(test)]
mod tests {
    use super::{Event, Journal, Kind, LINES_PER_SECOND_MAX, MERGED_MS, RECENT_MAX, Stamp, Via};

    fn add(journal: &mut Journal, kind: Kind, port: u16, monotonic_ms: u64, merges: bool) -> bool {
        let (user, address) = (Some("app"), Some(([127, 0, 0, 1], port).into()));
        let (via, command, outcome) = (Via::Resp, "AUTH", "ok");
        let event =
            Event { kind, user, address, via, command, object: None, outcome, request_id: None };
        journal.add(&event, Stamp { monotonic_ms, ..Stamp::default() }, merges)
    }

    fn counts(journal: &mut Journal) -> Vec<u64> {
        journal.queued.drain(..).map(|entry| entry.count).collect()
    }

    #[test]
    fn repetitions_take_one_line_per_period() {
        let mut journal = Journal::default();
        (0..1000).for_each(|port| _ = add(&mut journal, Kind::Login, port, 5, true));
        journal.report(MERGED_MS);
        assert_eq!(counts(&mut journal), [1]);
        journal.report(MERGED_MS + 5);
        assert_eq!(counts(&mut journal), [999]);
        journal.report(3 * MERGED_MS);
        assert!(add(&mut journal, Kind::Login, 1, 3 * MERGED_MS, true));
        assert_eq!((counts(&mut journal), journal.dropped), (vec![1], 0));
    }

    #[test]
    fn a_flood_is_counted_and_hides_no_other_kind() {
        let mut journal = Journal::default();
        let recorded = (0..1000).filter(|_| add(&mut journal, Kind::Denial, 1, 0, false)).count();
        assert_eq!(recorded, LINES_PER_SECOND_MAX as usize);
        assert!(add(&mut journal, Kind::Login, 1, 0, false));
        assert!((0..1000).all(|_| add(&mut journal, Kind::Change, 1, 0, true)));
        assert!(add(&mut journal, Kind::Denial, 1, 1000, false));
        journal.queued.clear();
        journal.report(1000);
        assert_eq!((counts(&mut journal), journal.dropped), (vec![900], 900));
        assert_eq!(journal.recent.len(), RECENT_MAX);
        assert!((2..1000).all(|second| add(&mut journal, Kind::Denial, 1, second * 1000, false)));
        let changes = journal.recent.iter().filter(|it| it.kind == Kind::Change);
        assert_eq!(changes.count(), RECENT_MAX / 2);
    }
}
