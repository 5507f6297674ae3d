//! Applies the staged parts of a complete resync, and compares the result with the primary's
//! digest.

use super::walk::NOT_COUNTED;
use super::{Driver, Host};
use crate::logging::log;
use cluster::message::ResyncEnd;
use cluster::replication::Input;
use crabcache_engine::engine::Count;
use crabcache_protocol::command::Time;

/// The progress of a [`super::Task::Verify`].
#[derive(Debug)]
pub struct Verification {
    end: ResyncEnd,
    /// The digest so far, once all parts are applied.
    count: Option<Count>,
}

impl Verification {
    /// Creates one that has not begun.
    pub fn new(end: ResyncEnd) -> Verification {
        Verification { end, count: None }
    }

    /// Takes one step, and returns whether more follow. The group must not be
    /// [blocked](Driver::is_blocked).
    pub fn advance<H: Host>(&mut self, driver: &mut Driver<H>) -> bool {
        let end = self.end;
        let matches = match &mut self.count {
            None if driver.place_part(end.group) => return true,
            None if !driver.engine.is_whole(end.group) => false,
            None if end.items == NOT_COUNTED => true,
            None => {
                self.count = Some(Count::new(end.group, Time(end.counted.0)));
                return self.advance(driver);
            }
            Some(count) => {
                if driver.engine.count_some(count, &driver.digester()) {
                    return true;
                }
                count.end().is_some_and(|(_, it)| (it.items, it.sum) == (end.items, end.digest))
            }
        };
        driver.change_replica(end.group, |driver| driver.verified(end, matches));
        false
    }
}

impl<H: Host> Driver<H> {
    fn verified(&mut self, end: ResyncEnd, matches: bool) {
        // The group may have another role by now.
        if !self.core_is(|core| core.awaits(end.group, end.id)) {
            return;
        }
        if !matches && !self.intake.has_refused(end.group) {
            let group = end.group.number();
            log!(ERROR, group, "a replica does not match its primary after a full sync");
            self.engine.begin_copy(end.group);
        }
        self.copied = Some(self.host.now());
        self.handle(Input::Verified(end, matches));
    }
}
