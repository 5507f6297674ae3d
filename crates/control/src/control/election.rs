//! Decides when this node starts a Raft election. If heartbeats show that the leader is down, the
//! live voters take turns, so that votes are not split. If Raft is silent for another reason, each
//! waits for its own random timeout. All timeouts grow with network latency and disk sync time;
//! openraft's own timers do not, and are disabled.

use super::core::Core;
use super::publish::Published;
use super::pulse::now;
use crate::limits::{
    RAFT_RETRY_MS, RAFT_ROUNDS_MAX, RAFT_SILENCE_MS, RAFT_SILENCE_MS_MAX, RAFT_TURN_MS,
    RAFT_UNLED_MS,
};
use cluster::node::NodeId;
use cluster::time::Millis;
use crabcache_common::clock;
use crabcache_common::logging;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Recent Raft activity, which postpones an election.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signs {
    /// When anything did last: a leader, a vote for another node, an election of this node's own.
    pub(super) heard: Millis,
    /// When this node voted for another one.
    pub(super) voted: Millis,
    /// When this node last started an election.
    pub(super) stood: Millis,
    /// When this node last changed the voters as their leader.
    pub(super) changed_voters: Millis,
    /// Whether this node is joining a cluster. It starts no election until it is admitted.
    pub(super) joins: bool,
    /// How long the last vote that was asked for was waited for in vain.
    pub(super) late_vote_ms: Option<u64>,
}

/// A leader that died, and what this node has done about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lost {
    leader: NodeId,
    since: Millis,
}

/// Starts an election whenever one is due. Never returns.
pub(super) async fn run_elections(core: Arc<Core>) {
    let mut changes = core.shared.changes();
    let mut lost: Option<Lost> = None;
    let (mut tries, mut chance, mut is_due) = (0, clock::random_u64(), false);
    core.heard_raft();
    loop {
        changes.mark_unchanged();
        let (published, now, vote_ms) = (core.shared.get(), now(), core.vote_ms());
        let signs = core.signs();
        lost = follow(lost, &published, now);
        if published.leader.is_some() {
            tries = 0;
        }
        let turn_ms = RAFT_TURN_MS.max(2 * vote_ms);
        // The candidate that this node voted for may still win, and needs time to announce it.
        let heard = core.heard_voters(&published);
        let is_turn = now.since(signs.voted) >= 2 * turn_ms
            && turn_of(&published, &heard, core.me(), lost, turn_ms, now)
                .is_some_and(|ms| now.since(signs.stood) >= ms);
        // A voter that would lead better gets a head start.
        let better = core.shared.reachability.lock().better_leaders(&published, core.me());
        let defers = !better.is_empty();
        let rounds = tries + 2 * u32::from(defers);
        let silence_ms = silence_ms(published.leader.is_some(), rounds, vote_ms, chance);
        let is_led = lost.is_some() || published.leader == Some(core.me());
        let is_silent = !is_led && !signs.joins && now.since(signs.heard) >= silence_ms;
        // openraft learns of a higher term by losing. Without a retry, a node with a lower term but
        // the longest log would always lose, and so would the others.
        let stands_again =
            is_due && published.leader.is_none_or(|leader| published.down.contains(&leader));
        if stands_again || is_turn || is_silent && may_stand(&published, &heard, &core) {
            (tries, chance) = (tries + 1, clock::random_u64());
            core.elect().await;
        } else if is_silent {
            core.heard_raft();
        }
        let wait_ms = match published.leader {
            _ if lost.is_some() => Some(RAFT_TURN_MS / 2),
            // Only the end of its lead makes time count for a leader.
            Some(leader) if leader == core.me() => None,
            _ => Some(core.signs().heard.after(silence_ms).since(now).max(RAFT_TURN_MS / 2)),
        };
        let wait = wait_ms.map_or(Duration::MAX, Duration::from_millis);
        is_due = tokio::select! {
            () = core.election_due.notified() => true,
            changed = timeout(wait, changes.changed()) => match changed {
                Ok(Err(_)) => std::future::pending().await,
                Ok(Ok(())) | Err(_) => false,
            },
        };
        if is_due {
            // openraft takes the answer meanwhile.
            sleep(Duration::from_millis(RAFT_RETRY_MS)).await;
        }
    }
}

impl Core {
    /// Starts an election, if this node is a voter and not the leader.
    pub(super) async fn elect(&self) {
        let Some(raft) = self.raft() else { return };
        self.heard_raft();
        self.signs.lock().stood = now();
        let votes =
            |id: u64| raft.metrics().borrow().membership_config.voter_ids().any(|v| v == id);
        // A leader never plans the failover of its own groups.
        if votes(self.me().number()) && !self.shared.is_withdrawn() {
            logging::info!(vote_ms = self.vote_ms(), "starting an election");
            // It fails when openraft has ended, which is noticed elsewhere.
            let _ = raft.trigger().elect().await;
        }
    }

    /// Notes that this node has refused its vote to a candidate with a shorter log. A restarted
    /// voter sends no heartbeats until a leader has registered it, so this node would never see a
    /// majority, although only its own log can win.
    pub(super) fn refused_shorter_log(&self, candidate: NodeId) {
        let (published, signs, now) = (self.shared.get(), self.signs(), now());
        // An election that is under way needs time to end.
        let is_quiet =
            now.since(signs.voted.max(signs.stood)) >= RAFT_SILENCE_MS + 4 * self.vote_ms();
        // A node that is not registered itself stands without a majority in any case.
        let is_unheard = published.me.is_some() && !self.hears(candidate, now);
        if is_quiet && is_unheard && published.voters.contains(&candidate) {
            self.election_due.notify_one();
        }
    }

    /// Something speaks against an election now.
    pub(super) fn heard_raft(&self) {
        self.signs.lock().heard = now();
    }

    pub(super) fn signs(&self) -> Signs {
        *self.signs.lock()
    }

    /// How long a vote takes now: the way there and back, and a sync at each end.
    pub(super) fn vote_ms(&self) -> u64 {
        self.round_trip_ms() + 2 * self.log.sync_ms()
    }
}

/// How long Raft must be silent before a voter starts its `tries`-th election in a row. Part of the
/// time is random, so that two rarely start at once. It doubles with each try, so that a leader is
/// elected however slow the nodes are.
fn silence_ms(is_led: bool, tries: u32, vote_ms: u64, chance: u64) -> u64 {
    let least = if is_led { RAFT_SILENCE_MS } else { RAFT_UNLED_MS };
    let whole = (least + 2 * vote_ms) << tries.min(RAFT_ROUNDS_MAX);
    whole.min(RAFT_SILENCE_MS_MAX) + chance % (RAFT_TURN_MS + vote_ms)
}

/// Whether an election can bring a leader, as far as a node that is of the cluster can see.
/// Otherwise it would only depose the leader that the others have.
fn may_stand(published: &Published, heard: &[NodeId], core: &Core) -> bool {
    if published.me.is_none() {
        return true;
    }
    // Only this node does not hear the leader, so only the way between the two is cut. One that was
    // removed is heard by nobody.
    let leader = published.leader.filter(|leader| published.state.member(*leader).is_some());
    let is_cut_off = leader.is_some_and(|leader| !core.hears(leader, now()));
    are_majority(published, heard.len()) && !is_cut_off
}

/// Whether `heard` voters are a majority.
fn are_majority(published: &Published, heard: usize) -> bool {
    2 * heard > published.voters.len()
}

/// Tracks the leader that is down. During an election the leader is unknown, so the previous one
/// counts as lost until a new one is elected.
fn follow(lost: Option<Lost>, published: &Published, now: Millis) -> Option<Lost> {
    match published.leader {
        Some(leader) if !published.down.contains(&leader) => None,
        Some(leader) if lost.is_none_or(|lost| lost.leader != leader) => {
            Some(Lost { leader, since: now })
        }
        Some(_) => lost,
        None => lost.filter(|lost| published.down.contains(&lost.leader)),
    }
}

/// The length of this node's turn to replace a lost leader, if it is its turn. It starts one
/// election per turn. Turns are not counted, since their length varies with the network. No node
/// has a turn unless a majority is reachable: an election would only disturb the others later.
fn turn_of(
    published: &Published,
    heard: &[NodeId],
    me: NodeId,
    lost: Option<Lost>,
    turn_ms: u64,
    now: Millis,
) -> Option<u64> {
    let (lost, _) = lost.zip(published.me)?;
    if !are_majority(published, heard.len()) {
        return None;
    }
    let (rank, count) = (heard.iter().position(|node| *node == me)? as u64, heard.len() as u64);
    // Each round gives everybody twice the time of the one before, so that a slow node is not
    // interrupted for ever.
    let (mut left, mut length, mut turn) = (now.since(lost.since), turn_ms, 0);
    while left >= count * length && length < turn_ms << RAFT_ROUNDS_MAX {
        (left, length, turn) = (left - count * length, 2 * length, turn + count);
    }
    turn += left / length;
    (turn % count == rank).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::{Lost, follow, silence_ms, turn_of};
    use crate::control::publish::{Published, Shared};
    use crate::limits::{RAFT_SILENCE_MS, RAFT_SILENCE_MS_MAX, RAFT_TURN_MS, RAFT_UNLED_MS};
    use cluster::node::{Incarnation, Member, NodeId};
    use cluster::time::Millis;

    fn node(number: u64) -> NodeId {
        NodeId::new(number).expect("not 0")
    }

    fn published(leader: Option<u64>, voters: u64, down: &[u64]) -> Published {
        Published {
            me: Some(Member { node: node(2), incarnation: Incarnation(1) }),
            voters: (1..=voters).map(node).collect(),
            down: down.iter().copied().map(node).collect(),
            leader: leader.map(node),
            ..Published::clone(&Shared::new().get())
        }
    }

    /// The voters that are up.
    fn heard(published: &Published) -> Vec<NodeId> {
        published.voters.difference(&published.down).copied().collect()
    }

    #[test]
    fn a_leader_is_lost_until_another_leads_or_it_is_back() {
        let lost = follow(None, &published(Some(1), 3, &[1]), Millis(50));
        assert_eq!(lost, Some(Lost { leader: node(1), since: Millis(50) }));
        assert_eq!(follow(lost, &published(Some(1), 3, &[1]), Millis(60)), lost);
        assert_eq!(follow(lost, &published(None, 3, &[1]), Millis(60)), lost, "an election");
        assert_eq!(follow(lost, &published(None, 3, &[]), Millis(60)), None, "it is back");
        assert_eq!(follow(lost, &published(Some(3), 3, &[1]), Millis(60)), None);
        assert_eq!(follow(None, &published(None, 3, &[1]), Millis(60)), None, "nobody ever led");
        assert_eq!(follow(None, &published(Some(3), 3, &[1]), Millis(60)), None, "a follower");
    }

    #[test]
    fn the_voters_that_are_up_stand_one_after_the_other() {
        let five = published(Some(1), 5, &[1]);
        let lost = Some(Lost { leader: node(1), since: Millis(0) });
        for turn_ms in [RAFT_TURN_MS, 7 * RAFT_TURN_MS] {
            let of = |published: &Published, me, time: u64| {
                let heard = heard(published);
                turn_of(published, &heard, node(me), lost, turn_ms, Millis(time * turn_ms + 7))
            };
            for (time, who) in
                [(0, 2), (1, 3), (2, 4), (3, 5), (4, 2), (6, 3), (10, 5), (12, 2), (100, 4)]
            {
                let all = (1..=6).filter(|&me| of(&five, me, time).is_some());
                assert_eq!(all.collect::<Vec<_>>(), [who], "turn {time}");
            }
            let lengths = [0, 4, 100].map(|time| of(&five, 2, time));
            assert_eq!(lengths, [Some(turn_ms), Some(2 * turn_ms), None]);
            assert_eq!(of(&published(Some(1), 3, &[1, 3]), 2, 0), None, "no majority is up");
            let unregistered = Published { me: None, ..five.clone() };
            assert_eq!(of(&unregistered, 2, 0), None);
        }
        assert_eq!(turn_of(&five, &heard(&five), node(2), None, 1, Millis(7)), None);
    }

    #[test]
    fn votes_whose_time_changes_are_waited_for() {
        // The time of a vote jumps between one turn and three, as on a bad network.
        let (three, mut stood) = (published(Some(1), 3, &[1]), Vec::new());
        let lost = Some(Lost { leader: node(1), since: Millis(0) });
        for step in 0..400 {
            let (now, turn_ms) = (Millis(step * RAFT_TURN_MS / 2), RAFT_TURN_MS * (1 + step % 3));
            let turn = turn_of(&three, &heard(&three), node(2), lost, turn_ms, now);
            let last = stood.last().copied().unwrap_or_default();
            if turn.is_some_and(|ms| now.since(last) >= ms) {
                stood.push(now);
            }
        }
        assert!((4..=20).contains(&stood.len()), "{stood:?}");
    }

    #[test]
    fn elections_wait_for_slow_votes() {
        assert_eq!(silence_ms(true, 0, 0, 0), RAFT_SILENCE_MS);
        assert_eq!(silence_ms(false, 0, 0, 0), RAFT_UNLED_MS);
        assert!(silence_ms(false, 0, 500, 0) > 1000, "a vote that takes so long comes in time");
        // Even one of which nothing is known yet.
        let tries: Vec<u64> = (0..9).map(|tries| silence_ms(false, tries, 0, 0)).collect();
        assert!(
            tries.is_sorted() && tries[4] >= 5000 && tries[8] <= RAFT_SILENCE_MS_MAX,
            "{tries:?}"
        );
        let drawn = |chance| silence_ms(false, 0, 200, chance) - silence_ms(false, 0, 200, 0);
        assert_eq!((0..2000).map(drawn).max(), Some(RAFT_TURN_MS + 199));
    }
}
