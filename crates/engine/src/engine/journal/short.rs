//! Records a change by referring to stored data instead of repeating it. Only the log can do that.
//! A walk may not have reached that data yet, so it receives the plain effect.

use super::{Journal, Mode, Scope};
use crate::limits::SHORT_EFFECT_SAVING_BYTES_MIN;
use crabcache_protocol::command::effect::Effect;

impl Journal {
    /// Records `short` if that is possible and saves enough, and otherwise `plain`. Both must
    /// have the same result.
    pub(in crate::engine) fn record_shorter(
        &mut self,
        local: usize,
        short: &Effect<'_>,
        plain: &Effect<'_>,
        scope: Scope<'_>,
    ) {
        let saving = plain.encoded_bytes().saturating_sub(short.encoded_bytes());
        if saving < SHORT_EFFECT_SAVING_BYTES_MIN || !self.may_record(local, short) {
            return self.record(local, plain, scope);
        }
        if self.groups[local].walked {
            self.forward(self.group(local), plain, scope);
        }
        self.record(local, short, Scope::Log);
    }

    /// Whether all readers of the log can apply an effect that refers to stored data.
    pub(super) fn may_record(&self, local: usize, effect: &Effect<'_>) -> bool {
        self.mode == Mode::Record
            && !self.replays(local)
            && !effect.source().is_some_and(|(from, _)| self.may_supersede(from))
    }
}
