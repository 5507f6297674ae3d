//! Lets a node join a cluster and stay registered: queries other nodes, forms or joins, and
//! registers the process. `forming` decides what to do.

use super::core::Core;
use super::fence::FENCED;
use super::forming::{Answer, Decision, Wait, decide};
use super::message::{Affiliation, Iam, Join, Joined, Kind, Layout};
use super::pulse::now;
use super::refusal::{ignored, told};
use super::types::MemberStore;
use super::{ControlError, codec};
use crate::limits::scale::{DISCOVERY_ALL_MAX, DISCOVERY_SAMPLE, DISCOVERY_SLOWDOWN};
use crate::limits::{
    CONTROL_LOST_MS, CONTROL_PROPOSAL_MS_MAX, CONTROL_SEEK_MS, CONTROL_START_MS_MAX,
    CONTROL_UNLED_MS,
};
use cluster::control::{ControlCommand, Outcome, Rejection};
use cluster::node::{NodeId, Phase};
use crabcache_common::clock;
use crabcache_common::logging;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

/// Why a node is waiting after its damaged store was replaced by an empty one.
const REPLACED: &str = "this node's control store was damaged, and the node is waiting to rejoin \
    its cluster; if no node has its store any more, remove the `control` directory on all nodes";

const REMOVED: &str = "this node was removed from the cluster; restart it to join again";

const NO_ANSWER: &str = "no member of the cluster answers";

/// Why a node cannot join although members reply.
const NO_LEADER: &str = "the cluster has no leader; if most voters are lost, keep the others \
    running and see `crabcache cluster recover-majority`";

/// A leader is known, and yet this node has no lease.
const UNLED: &str = "a leader is known, but this node cannot get a lease: a quorum of voters is \
    unreachable, or Raft updates are not reaching this node. Check the leader's log";

/// Keeps this node in its cluster, for ever.
pub(super) async fn keep(core: Arc<Core>) {
    let mut changes = core.shared.changes();
    let (began, mut has_joined) = (now(), false);
    let (mut led, mut last_leader) = (began, None);
    loop {
        let published = core.shared.get();
        last_leader = published.leader.or(last_leader);
        // A node gets no lease before it is registered, however long it has known the leader.
        let is_new = published.me.is_some() && !has_joined;
        let expects_lease = published.leader.is_some() && !is_new && !core.shared.is_withdrawn();
        if core.shared.lease_ok() || !expects_lease {
            led = now();
        }
        let unled = (now().since(led) >= CONTROL_UNLED_MS).then(|| UNLED.to_owned());
        if published.must_end.is_some() {
            // Nothing more is said in the name of this node.
            return std::future::pending().await;
        }
        if core.is_removed() {
            core.shared.expected("this node has left its cluster", REMOVED.into());
            // A node that is replaying the log may find that it has joined again.
            let _ = changes.changed().await;
            continue;
        }
        if published.me.is_some() {
            core.signs.lock().joins = false;
        }
        if published.me.is_some() && published.leader.is_some() {
            if unled.is_some() {
                core.learn_of_removal().await;
            }
            if core.is_removed() {
                continue;
            }
            core.shared.trouble(unled);
            if !std::mem::replace(&mut has_joined, true) {
                core.warn_of_ignored();
            }
            core.register_weight().await;
            // Wait until something changes, but also check now and then.
            let due = clock::ticks::within(Duration::from_millis(CONTROL_LOST_MS));
            let _ = timeout_at(due, changes.changed()).await;
            continue;
        }
        let trouble = if published.me.is_some() {
            // Handshakes from all nodes of a large cluster would delay the election.
            if !(published.state.is_large() && core.shared.hears_majority()) {
                core.look_around(core.some_addresses()).await;
                core.learn_of_removal().await;
            }
            Some(core.nobody().unwrap_or_else(|| core.why_unled("no leader is known")))
        } else {
            core.clone().enter().await
        };
        let published = core.shared.get();
        if !core.is_removed() && (published.me.is_none() || published.leader.is_none()) {
            let is_starting = !has_joined && now().since(began) < CONTROL_START_MS_MAX;
            let has_leader_left = last_leader.is_some_and(|leader| core.has_just_left(leader));
            match trouble.or(unled) {
                Some(reason) if is_starting => {
                    core.shared.expected("this node has not joined its cluster yet", reason);
                }
                Some(reason) if has_leader_left => {
                    core.shared.expected("the Raft leader has left the cluster", reason);
                }
                trouble => core.shared.trouble(trouble),
            }
        }
        // Not all at once.
        let wait_ms = CONTROL_SEEK_MS / 2 + clock::random_u64() % CONTROL_SEEK_MS;
        let slowdown =
            if core.all_addresses().len() > DISCOVERY_ALL_MAX { DISCOVERY_SLOWDOWN } else { 1 };
        sleep(Duration::from_millis(wait_ms * slowdown)).await;
    }
}

impl Core {
    /// Tries once to register this node. Returns the obstacle, if there is one.
    async fn enter(self: Arc<Core>) -> Option<String> {
        let without = self.without.lock().clone();
        let decide = |answers: &[Answer]| decide(self.me(), &self.options.seeds, answers, &without);
        let mut answers = self.look_around(self.some_addresses()).await;
        // Any seed may belong to a cluster, so a sample is not enough to form one.
        if answers.len() < self.options.seeds.len()
            && matches!(decide(&answers), Decision::Initialise(_))
        {
            answers = self.look_around(self.all_addresses()).await;
        }
        if let Some(reason) = self.reason_to_end() {
            return Some(reason);
        }
        self.note_seeds_with_data(&answers);
        if self.log.is_blank() {
            let decision = decide(&answers);
            if matches!(decision, Decision::Initialise(_) | Decision::Wait(Wait::First(_)))
                && let Err(reason) = self.compare_seeds(&answers).await
            {
                return Some(reason);
            }
            // The log that a node gets when it joins begins with voters of the past. Where it was
            // the only one it would elect itself, without any of what was decided since.
            self.signs.lock().joins = matches!(decision, Decision::Join(_));
            let trouble = match decision {
                Decision::Initialise(voters) => {
                    logging::info!(voters = voters.len(), "forming a cluster");
                    let seeds = answers.iter().filter_map(|(_, iam)| iam.as_ref().ok());
                    *self.founders.lock() = seeds.map(Iam::membership).collect();
                    // Initializing starts an election at once.
                    self.heard_raft();
                    let formed = self.raft()?.initialize(voters).await;
                    formed.err().map(|error| error.to_string())
                }
                Decision::Join(members) => self.join(members).await,
                Decision::Wait(wait) => Some(wait.to_string()),
            };
            let replaced = |reason| format!("{REPLACED}: {reason}");
            return if self.replaced { trouble.map(replaced) } else { trouble };
        }
        let state = self.state();
        if !self.fits(&state) {
            return None;
        }
        if !state.is_formed() {
            return Some(self.why_unled("waiting for the cluster to be formed"));
        }
        if let Some(how) = self.layout().difference(Layout::new(state.settings.hash_seed)) {
            return Some(format!("this node cannot join its cluster: {how}"));
        }
        if self.fence_if_superseded().await {
            return Some(FENCED.into());
        }
        match self.clone().propose(ControlCommand::Register(self.registration.clone())).await {
            Ok(Outcome::Registered(_)) => None,
            // Otherwise a node that an operator removed would return before it is stopped.
            Ok(Outcome::Rejected(Rejection::Forgotten)) if self.was_member() => {
                Some(REMOVED.into())
            }
            Ok(Outcome::Rejected(Rejection::UnknownNode | Rejection::Forgotten)) => {
                self.join(members(&answers)).await
            }
            Ok(other) => Some(told(&other, &self.registration, state.protocol)),
            Err(ControlError::Elsewhere(address)) => Some(self.yield_to(&address)),
            Err(error) if self.is_leaving() => Some(error.to_string()),
            Err(error) => {
                if let Some(nobody) = self.nobody() {
                    return Some(nobody);
                }
                // The node may have been removed from the Raft group while it was away, and then no
                // leader would contact it.
                let joined = self.join(members(&answers)).await;
                joined.map(|reason| format!("{error}; {reason}"))
            }
        }
    }

    /// Why this process must end instead of registering, after it has asked the other nodes.
    fn reason_to_end(&self) -> Option<String> {
        let twin = self.twin.lock().clone();
        twin.map(|address| self.yield_to(&address)).or_else(|| self.shared.get().must_end.clone())
    }

    /// Explains why there is no leader, as far as the votes show.
    fn why_unled(&self, what: &str) -> String {
        match self.signs().late_vote_ms {
            Some(ms) => format!("{what}; votes take longer than {ms} ms"),
            None => what.to_owned(),
        }
    }

    /// A message with advice for the operator if no other node answers at any address. All
    /// addresses may have changed, and then nodes can only find each other through new seeds.
    fn nobody(&self) -> Option<String> {
        let own = &self.registration.addresses.control;
        let unheard = self.unheard.lock();
        let mut tried: Vec<String> = self.all_addresses().into_iter().collect();
        tried.retain(|address| address != own);
        if tried.is_empty() || !tried.iter().all(|address| unheard.contains_key(address)) {
            return None;
        }
        Some(format!(
            "no other node of the cluster is reachable; tried {}. If their addresses have changed, \
             list them all in cluster.seeds of one node and restart it",
            tried.join(", ")
        ))
    }

    /// The seeds, and all addresses that are known.
    fn all_addresses(&self) -> BTreeSet<String> {
        let known = self.addresses().into_iter().map(|(_, address)| address);
        self.options.seeds.iter().cloned().chain(known).chain(self.elsewhere()).collect()
    }

    /// The same, or a sample if there are many: each question costs a TLS handshake.
    fn some_addresses(&self) -> BTreeSet<String> {
        let mut all = Vec::from_iter(self.all_addresses());
        if all.len() > DISCOVERY_ALL_MAX {
            all.sort_by_cached_key(|_| clock::random_u64());
            all.truncate(DISCOVERY_SAMPLE);
            all.extend(self.options.seeds.iter().take(DISCOVERY_SAMPLE).cloned());
            let voters =
                self.state().voters().filter_map(|id| self.address_of(id)).collect::<Vec<_>>();
            all.extend(voters);
            all.extend(self.elsewhere());
        }
        all.into_iter().collect()
    }

    /// Proposes the configured weight if the cluster has another one for this node.
    async fn register_weight(self: &Arc<Core>) {
        let (state, weight) = (self.state(), self.options.weight);
        if state.weight(self.me()) != weight
            && let Err(error) =
                self.clone().propose(ControlCommand::Weight(self.me(), weight)).await
        {
            logging::debug!(%error, "cannot register this node's weight yet");
        }
    }

    /// Says which settings of this node's file count only when a cluster is formed, and differ from
    /// what holds in this one.
    fn warn_of_ignored(&self) {
        let names = ignored(&self.options.settings, &self.state().settings);
        if !names.is_empty() {
            logging::warn!(
                names = names.join(", "),
                "some settings of this node are overridden by the cluster-wide settings: see \
                 `crabcache cluster config get`"
            );
        }
    }

    /// Whether this process was registered, as far as it knows.
    fn was_member(&self) -> bool {
        let state = self.state();
        state.nodes.get(&self.me()).is_some_and(|known| known.start == self.registration.start)
    }

    /// Whether this node was a member and is being removed.
    pub(super) fn is_leaving(&self) -> bool {
        let phase = self.state().nodes.get(&self.me()).map(|known| known.phase);
        self.was_member() && matches!(phase, Some(Phase::Leaving | Phase::Gone))
    }

    /// Asks these addresses to identify themselves. Returns the answers of the seeds among them, in
    /// order.
    async fn look_around(self: &Arc<Core>, addresses: BTreeSet<String>) -> Vec<Answer> {
        let known = self.all_addresses();
        let mut answers = self.ask_all(addresses).await;
        answers.extend(self.ask_all(&self.other_addresses(&answers) - &known).await);
        let was_asked = |address: &String| answers.iter().any(|(at, _)| at == address);
        self.unheard.lock().retain(|address, _| known.contains(address) || was_asked(address));
        let mut twin = None;
        for (at, iam) in answers.iter().filter_map(|(at, iam)| Some((at, iam.as_ref().ok()?))) {
            if let Affiliation::Member { nodes, .. } = &iam.affiliation {
                nodes.iter().for_each(|(node, address)| self.suppose(*node, address));
            }
            if iam.registration.node != self.me() {
                self.seen.lock().insert(iam.registration.node, iam.clone());
                self.end_if_member_is_older(iam);
            } else if iam.registration.start != self.registration.start && iam.registered {
                twin = Some(at.clone());
            }
        }
        *self.twin.lock() = twin;
        let of = |seed: &String| answers.iter().find(|(address, _)| address == seed);
        if self.options.seeds.is_empty() {
            return vec![(self.registration.addresses.control.clone(), Ok(self.iam()))];
        }
        // Behind NAT, a node often cannot reach its own public address. It tries that first all
        // the same, to find another process with its identity.
        let or_own = |(seed, iam): &Answer| match iam {
            Err(_) if *seed == self.registration.addresses.control => {
                (seed.clone(), Ok(self.iam()))
            }
            _ => (seed.clone(), iam.clone()),
        };
        self.options.seeds.iter().filter_map(of).map(or_own).collect()
    }

    /// Asks the nodes at these addresses for their identities, concurrently.
    async fn ask_all(self: &Arc<Core>, addresses: BTreeSet<String>) -> Vec<Answer> {
        let mut asked = JoinSet::new();
        for address in addresses {
            let core = self.clone();
            asked.spawn(async move {
                let iam = core.who(&address).await;
                (address, iam)
            });
        }
        asked.join_all().await
    }

    /// The untried addresses that members report for known nodes that did not answer. Such a node
    /// may have moved, or the report may be out of date, so an address counts only once the node
    /// answers there.
    fn other_addresses(&self, answers: &[Answer]) -> BTreeSet<String> {
        let replies = || answers.iter().filter_map(|(_, iam)| iam.as_ref().ok());
        let is_missing = |node: NodeId| {
            self.address_of(node).is_some() && replies().all(|iam| iam.registration.node != node)
        };
        let reports = replies().filter_map(|iam| match &iam.affiliation {
            Affiliation::Member { nodes, .. } => Some(nodes),
            Affiliation::Blank { .. } => None,
        });
        reports
            .flatten()
            .filter(|(node, address)| {
                is_missing(*node) && answers.iter().all(|(at, _)| at != address)
            })
            .map(|(_, address)| address.clone())
            .collect()
    }

    /// Asks the node at an address for its identity.
    ///
    /// # Errors
    /// Why there is no answer, for people.
    pub(super) async fn who(self: &Arc<Core>, address: &str) -> Result<Iam, String> {
        let iam = self.ask_who(address).await?;
        // The node may be known under its own address or another one.
        let known = self.address_of(iam.registration.node);
        if known.as_ref() != Some(&iam.registration.addresses.control) {
            self.meet(iam.registration.node, address);
        }
        Ok(iam)
    }

    /// Asks these nodes, and those they name, to let this node join. Returns the obstacle, if there
    /// is one.
    async fn join(&self, ask: Vec<NodeId>) -> Option<String> {
        let transport = self.transport()?;
        let seat = MemberStore { store: self.store };
        let (layout, token) = (self.layout(), self.options.token);
        let join = Join { seat, registration: self.registration.clone(), layout, token };
        let body = bytes::Bytes::from(codec::encode(&join).ok()?);
        let bound = Duration::from_millis(2 * CONTROL_PROPOSAL_MS_MAX);
        let mut reason = NO_ANSWER.to_owned();
        let mut asked = BTreeSet::from([self.me()]);
        let mut ask: Vec<NodeId> = ask.into_iter().rev().collect();
        while let Some(node) = ask.pop() {
            if !asked.insert(node) {
                continue;
            }
            let Some(address) = self.address_of(node) else {
                reason = format!("the address of node {} is unknown", node.number());
                continue;
            };
            if let Err(obstacle) = self.compare_with_member(&address).await {
                reason = obstacle;
                continue;
            }
            // Use a separate connection. One in the name of this node would replace that of another
            // process with the same identity.
            let called =
                transport.call_address(&address, Kind::Join as u8, body.clone(), bound).await;
            match called.as_ref().map(|(_, answer)| codec::decode::<Joined>(answer)) {
                Ok(Ok(Joined::Welcome)) => return None,
                Ok(Ok(Joined::Elsewhere(address))) => return Some(self.yield_to(&address)),
                Ok(Ok(Joined::NotLeader(leader))) => {
                    ask.extend(leader);
                    // The leader's own reason is more useful.
                    if reason == NO_ANSWER {
                        NO_LEADER.clone_into(&mut reason);
                    }
                }
                // A node without its Raft store learns of its exclusion only in this way.
                Ok(Ok(Joined::Refused(why))) if why == FENCED => {
                    self.fence().await;
                    return Some(why);
                }
                Ok(Ok(Joined::Refused(why))) => reason = why,
                Ok(Err(error)) => reason = error.to_string(),
                Err(error) => reason = format!("node {}: {error}", node.number()),
            }
        }
        Some(reason)
    }
}

/// The members among the nodes that answered, their leader first.
fn members(answers: &[Answer]) -> Vec<NodeId> {
    let mut found = Vec::new();
    for iam in answers.iter().filter_map(|(_, iam)| iam.as_ref().ok()) {
        if let Affiliation::Member { leader, .. } = &iam.affiliation {
            found.extend(*leader);
            found.push(iam.registration.node);
        }
    }
    found
}
