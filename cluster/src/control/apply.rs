//! Applies commands to the state, deterministically and for any input. Knows neither node health
//! nor desired placement; changes within a group are in `change`.

use super::command::{ControlCommand, Credential, Outcome, Rejection, Token, TokenHash};
use super::functions::FunctionsChange;
use super::indexes::IndexesChange;
use super::majority::name_nodes;
use super::pinned_moves::first_target;
use super::settings::{ExtendedSettings, Settings, SettingsError};
use super::shared::SharedChange;
use super::state::{ControlState, GroupConfig};
use super::successors::{Tolerance, spread};
use super::users::UsersChange;
use super::voters::wanted_voters;
use super::{Health, NODES_MAX, TOKENS_MAX, VOTERS_MAX};
use crate::features::{
    DATABASES_PROTOCOL, FUNCTIONS_PROTOCOL, SEARCH_PROTOCOL, SHARED_SETTINGS_PROTOCOL,
    STANDBY_PROTOCOL, SYNC_PROTOCOL, USERS_PROTOCOL,
};
use crate::mutant::Mutant;
use crate::node::{ClusterId, Incarnation, Member, Node, NodeId, Phase, Protocols, Registration};
use crate::record::Epoch;
use crate::slot::{GROUPS, Group};
use crate::standby::Pairing;
use crate::time::Millis;
use std::collections::BTreeSet;
use std::sync::Arc;

type Decision = Result<Outcome, Rejection>;

impl ControlState {
    /// Applies the next entry of the control log. All nodes apply the entries in the same order and
    /// reach the same state. An invalid command is rejected and never panics.
    pub fn apply(&mut self, command: &ControlCommand) -> Outcome {
        if !command.forms_cluster() && !self.is_formed() {
            return Outcome::Rejected(Rejection::NotFormed);
        }
        if self.check_upgrade(command).is_err() {
            return Outcome::Rejected(Rejection::Protocol);
        }
        // Never the command's own `settings.extended`, which only its proposer has.
        let with = |settings: &Settings, extended| Settings { extended, ..settings.clone() };
        let done = match command {
            ControlCommand::Form { cluster, settings, nodes } => {
                self.form(*cluster, &with(settings, ExtendedSettings::default()), nodes)
            }
            ControlCommand::FormExtended(cluster, settings, extended, nodes) => {
                self.form(*cluster, &with(settings, *extended), nodes)
            }
            ControlCommand::Found(founding) => self.found(founding).map(|()| Outcome::Done),
            ControlCommand::FoundIndexed(founding, indexes) => {
                self.found_indexed(founding, indexes).map(|()| Outcome::Done)
            }
            ControlCommand::Register(registration) => self.register(registration),
            ControlCommand::Join { registration, credential } => {
                self.join(registration, *credential)
            }
            ControlCommand::SetPhase { node, phase, at } => {
                self.check_revision(*at).and_then(|()| self.set_phase(*node, *phase))
            }
            ControlCommand::Change(changes) => {
                let mut changed = false;
                let mut change = |one| {
                    let result = self.change(one);
                    changed |= result.is_ok() || self.close_proposal(one);
                    result
                };
                let results: Vec<_> = changes.iter().map(&mut change).collect();
                let touched = self.touch(changed);
                touched.map(|_| Outcome::Changed(results))
            }
            ControlCommand::Settings { settings, at } => {
                self.set_settings(with(settings, ExtendedSettings::default()), *at)
            }
            ControlCommand::SettingsExtended(settings, extended, at) => {
                self.set_settings(with(settings, *extended), *at)
            }
            ControlCommand::Configure { shared, settings, at } => {
                let settings = settings.as_ref().map(|(it, extended)| with(it, *extended));
                self.configure(shared, settings, *at)
            }
            ControlCommand::Pair(pairing) => self.pair(*pairing),
            ControlCommand::AddToken { hash, token } => self.add_token(*hash, *token),
            ControlCommand::RemoveToken(hash) => {
                let known = self.tokens.remove(hash).is_some();
                self.touch(known)
            }
            ControlCommand::Voters(nodes) => self.set_voters(nodes),
            ControlCommand::Functions { at, change } => self.set_functions(*at, change),
            ControlCommand::Users { at, change } => self.set_users(*at, change),
            ControlCommand::Indexes { at, change } => self.set_indexes(*at, change),
            ControlCommand::Stopped(member) => {
                self.note_stopped(*member).and_then(|changed| self.touch(changed))
            }
            ControlCommand::Weight(node, weight) => {
                self.set_weight(*node, *weight).and_then(|changed| self.touch(changed))
            }
            ControlCommand::CreateDatabases(target) => {
                self.create_databases(target).and_then(|changed| self.touch(changed))
            }
            ControlCommand::PlaceDatabase { group, primary } => {
                self.place_database(*group, *primary).and_then(|changed| self.touch(changed))
            }
        };
        done.unwrap_or_else(Outcome::Rejected)
    }

    /// Checks that the cluster's version allows a command. A cluster that an earlier release has
    /// stored keeps that release's version while one of its nodes stays down.
    ///
    /// # Errors
    /// A message that names the nodes for which the upgrade waits.
    pub fn check_upgrade(&self, command: &ControlCommand) -> Result<(), String> {
        let needed = match command {
            ControlCommand::Functions { .. } => FUNCTIONS_PROTOCOL,
            ControlCommand::Users { .. } => USERS_PROTOCOL,
            ControlCommand::Configure { .. } => SHARED_SETTINGS_PROTOCOL,
            ControlCommand::Pair(_) => STANDBY_PROTOCOL,
            ControlCommand::Indexes { .. } => SEARCH_PROTOCOL,
            _ => return Ok(()),
        };
        if self.protocol >= needed || !self.is_formed() {
            return Ok(());
        }
        let older = self.nodes.iter().filter(|(_, it)| it.is_member() && it.protocol.max < needed);
        let older: BTreeSet<NodeId> = older.map(|(node, _)| *node).collect();
        Err(format!("the cluster's upgrade is unfinished: start or forget {}", name_nodes(&older)))
    }

    /// Counts a command that changed something.
    fn touch(&mut self, changed: bool) -> Decision {
        self.version += u64::from(changed);
        Ok(Outcome::Done)
    }

    /// Increments both revision and version if an operator's command changed something.
    fn revise(&mut self, changed: bool) -> Decision {
        self.revision += u64::from(changed);
        self.touch(changed)
    }

    fn check_revision(&self, at: Option<u64>) -> Result<(), Rejection> {
        at.is_none_or(|at| at == self.revision).then_some(()).ok_or(Rejection::Revision)
    }

    fn pair(&mut self, next: Pairing) -> Decision {
        // A proposal may be repeated after its reply was lost.
        if next != self.pairing && next.version.checked_sub(1) != Some(self.pairing.version) {
            return Err(Rejection::Revision);
        }
        let before = std::mem::replace(&mut self.pairing, next);
        self.touch(before != next)
    }

    pub(super) fn form(
        &mut self,
        cluster: ClusterId,
        settings: &Settings,
        nodes: &[Registration],
    ) -> Decision {
        if self.is_formed() {
            return Err(Rejection::AlreadyFormed);
        }
        settings.check().map_err(Rejection::Settings)?;
        let distinct: BTreeSet<NodeId> = nodes.iter().map(|node| node.node).collect();
        let bounded = !nodes.is_empty() && nodes.len() <= NODES_MAX;
        if cluster == ClusterId(0) || !bounded || distinct.len() != nodes.len() {
            return Err(Rejection::Nodes);
        }
        let oldest = nodes.iter().map(|node| node.protocol.min).max().unwrap_or(0);
        let protocol = nodes.iter().map(|node| node.protocol.max).min().unwrap_or(0);
        if oldest > protocol || settings.are_extended() && protocol < SYNC_PROTOCOL {
            return Err(Rejection::Protocol);
        }
        let mut formed = ControlState { cluster, protocol, ..ControlState::blank() };
        formed.settings = settings.clone();
        let first = |one: &Registration| (one.node, registered(one, Incarnation(1)));
        formed.nodes = nodes.iter().map(first).collect();
        for node in wanted_voters(&formed, &all_up(distinct), Millis(0)) {
            formed.nodes.entry(node).and_modify(|node| node.voter = true);
        }
        formed.create_groups()?;
        *self = formed;
        self.touch(true)
    }

    /// Places all groups of a new cluster.
    fn create_groups(&mut self) -> Result<(), Rejection> {
        let candidates = self.candidates(|_| true);
        let nothing = vec![Vec::new(); usize::from(GROUPS)];
        let mut placed = self.place(&nothing, &candidates);
        if self.is_large() {
            spread(&mut placed, &candidates, Tolerance::Double, usize::MAX);
            spread(&mut placed, &candidates, Tolerance::Even, usize::MAX);
        }
        for (index, target) in placed.into_iter().enumerate() {
            self.groups[index] = Arc::new(self.new_group(target));
        }
        if self.protocol >= DATABASES_PROTOCOL {
            self.create_databases(&first_target(self, &candidates))?;
        }
        Ok(())
    }

    /// The configuration of a new group. It is empty, so every replica starts in sync.
    pub(super) fn new_group(&self, target: Vec<NodeId>) -> GroupConfig {
        let in_sync: Vec<Member> = target.iter().filter_map(|&node| self.member(node)).collect();
        let primary = in_sync.first().copied();
        let (version, epoch, emptied) = (1, Epoch(1), Epoch(1));
        GroupConfig { version, epoch, primary, in_sync, target, emptied, ..GroupConfig::default() }
    }

    fn register(&mut self, registration: &Registration) -> Decision {
        if self.is_retired(registration.node) {
            return Err(Rejection::Forgotten);
        }
        let known = self.nodes.get(&registration.node).ok_or(Rejection::UnknownNode)?;
        if !known.is_member() {
            return Err(Rejection::Forgotten);
        }
        self.check_protocol(registration.protocol)?;
        let again = known.start == registration.start && known.incarnation != Incarnation(0);
        let incarnation = if again { known.incarnation } else { known.incarnation.next() };
        let mut node = registered(registration, incarnation);
        node.voter = known.voter;
        if known.phase != Phase::Joining {
            node.phase = known.phase;
        }
        let changed = *known != node;
        let is_intact = registration.continues(known.start)
            || Mutant::AnyRestoredDataCounts.is_on() && registration.restored;
        self.nodes.insert(registration.node, node);
        if !again {
            let member = Member { node: registration.node, incarnation };
            self.begin_life(member, registration.restored, is_intact);
        }
        self.raise_protocol();
        if changed {
            self.retire_nodes();
        }
        self.touch(changed)?;
        Ok(Outcome::Registered(incarnation))
    }

    /// Retires the node's earlier incarnations. Their replicas no longer count where other nodes
    /// have a complete one. A last replica stays listed: as current if the node restored it,
    /// otherwise as a marker of the loss.
    fn begin_life(&mut self, now: Member, restored: bool, is_intact: bool) {
        self.note_restart(now.node, restored);
        self.stopped.remove(&now.node);
        let synchronous = self.settings.synchronous();
        for (group, config) in Group::with_pinned().zip(&mut self.groups) {
            let released = config.unreleased.contains(&now.node);
            let held = config.in_sync(now.node).is_some();
            if !held && !released {
                continue;
            }
            let config = Arc::make_mut(config);
            config.unreleased.retain(|node| *node != now.node);
            config.keep_continuity();
            if held && synchronous.contains(group.database()) {
                config.restart_synchronous(now, is_intact);
            } else if held {
                config.end_life(now.node);
                if !config.nodes().any(|node| node == now.node) {
                    config.learners.push(now.node);
                } else if restored {
                    let place = config.in_sync.iter_mut().find(|member| member.node == now.node);
                    place.into_iter().for_each(|member| *member = now);
                }
            }
            if config.in_sync.contains(&now) {
                // Its files may lack any number of writes, since even intact ones can be a copy.
                config.continuity.after_restart = Epoch(config.epoch.0 + 1);
            }
            config.version += 1;
        }
    }

    fn check_protocol(&self, spoken: Protocols) -> Result<(), Rejection> {
        let speaks = (spoken.min..=spoken.max).contains(&self.protocol);
        speaks.then_some(()).ok_or(Rejection::Protocol)
    }

    /// The newest version that all members speak is in use from now on.
    fn raise_protocol(&mut self) {
        let members = self.nodes.values().filter(|node| node.is_member());
        let common = members.map(|node| node.protocol.max).min();
        self.protocol = self.protocol.max(common.unwrap_or(0));
    }

    fn join(&mut self, registration: &Registration, credential: Credential) -> Decision {
        let known = self.nodes.get(&registration.node);
        if known.is_some_and(Node::is_member) {
            return self.register(registration);
        }
        self.check_protocol(registration.protocol)?;
        let incarnation = self.last_incarnation(registration.node);
        if known.is_none() && self.nodes.len() >= NODES_MAX {
            return Err(Rejection::Nodes);
        }
        match credential {
            Credential::Seed => {}
            Credential::Token { hash, shown_at_ms } => {
                if !self.admits(&hash, registration.node, shown_at_ms) {
                    return Err(Rejection::Token);
                }
                self.tokens.remove(&hash);
            }
        }
        let node = Node { phase: Phase::Joining, ..registered(registration, incarnation) };
        // Force a new incarnation, whatever `start` the node had when it was last a member.
        let node = Node { start: !registration.start, ..node };
        let was_excluded = self.is_excluded(registration.node);
        self.nodes.insert(registration.node, node);
        let outcome = self.register(registration)?;
        if was_excluded {
            self.return_replicas(registration.node);
        }
        Ok(outcome)
    }

    fn set_phase(&mut self, id: NodeId, phase: Phase) -> Decision {
        let from = self.nodes.get(&id).ok_or(Rejection::UnknownNode)?.phase;
        match (from, phase) {
            (Phase::Gone, Phase::Gone) => return Ok(Outcome::Done),
            (Phase::Gone, _) => return Err(Rejection::Forgotten),
            (_, Phase::Joining) | (Phase::Joining, Phase::Active | Phase::Draining) => {
                return Err(Rejection::Phase);
            }
            (Phase::Leaving, Phase::Draining) => return Err(Rejection::Phase),
            (_, Phase::Active | Phase::Draining | Phase::Leaving | Phase::Gone) => {}
        }
        let others = self.nodes.iter().filter(|(other, node)| **other != id && node.takes_copies());
        if phase != Phase::Active && others.count() == 0 {
            return Err(Rejection::LastNode);
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.phase = phase;
            node.voter &= phase != Phase::Gone;
        }
        if phase == Phase::Gone {
            self.forget(id);
            self.raise_protocol();
        }
        self.revise(from != phase)
    }

    /// Removes the node from all groups. A last replica stays listed as a marker of the loss.
    fn forget(&mut self, id: NodeId) {
        self.forget_restarts(id);
        self.stopped.remove(&id);
        self.weights.remove(&id);
        for config in &mut self.groups {
            if !config.is_holder(id) && !config.target.contains(&id) {
                continue;
            }
            let config = Arc::make_mut(config);
            config.end_life(id);
            config.learners.retain(|node| *node != id);
            config.target.retain(|node| *node != id);
            config.version += 1;
        }
    }

    fn set_settings(&mut self, settings: Settings, at: Option<u64>) -> Decision {
        self.check_revision(at)?;
        self.check_settings(&settings)?;
        self.begin_synchronous(settings.synchronous().without(self.settings.synchronous()));
        let changed = self.settings != settings;
        self.settings = settings;
        self.revise(changed)
    }

    fn configure(
        &mut self,
        change: &SharedChange,
        settings: Option<Settings>,
        at: Option<u64>,
    ) -> Decision {
        self.check_revision(at)?;
        let shared = self.shared.with(change).ok_or(Rejection::SharedSettings)?;
        if let Some(settings) = settings {
            self.set_settings(settings, at)?;
        }
        self.shared = Arc::new(shared);
        self.revise(true)
    }

    fn add_token(&mut self, hash: TokenHash, token: Token) -> Decision {
        let before = self.tokens.insert(hash, token);
        if self.tokens.len() > TOKENS_MAX {
            let first = self.tokens.iter().min_by_key(|(_, token)| token.expires_at_ms);
            let first = first.map(|(hash, _)| *hash);
            first.map(|hash| self.tokens.remove(&hash));
        }
        self.touch(before != Some(token))
    }

    fn set_functions(&mut self, at: u64, change: &FunctionsChange) -> Decision {
        if self.functions.version != at {
            return Err(Rejection::Revision);
        }
        let changes = !self.functions.has(change);
        if changes {
            let next = self.functions.with(change).ok_or(Rejection::Functions)?;
            self.functions = Arc::new(next);
        }
        self.touch(changes)
    }

    fn set_users(&mut self, at: u64, change: &UsersChange) -> Decision {
        if self.users.version != at {
            return Err(Rejection::Revision);
        }
        let changes = !self.users.has(change);
        if changes {
            self.users = Arc::new(self.users.with(change).ok_or(Rejection::Users)?);
        }
        self.touch(changes)
    }

    fn set_indexes(&mut self, at: u64, change: &IndexesChange) -> Decision {
        if self.indexes.version != at {
            return Err(Rejection::Revision);
        }
        let changes = !self.indexes.has(change);
        if changes {
            self.indexes = Arc::new(self.indexes.with(change).or(Err(Rejection::Indexes))?);
        }
        self.touch(changes)
    }

    fn set_voters(&mut self, nodes: &[NodeId]) -> Decision {
        let member = |node| self.nodes.get(node).is_some_and(Node::is_member);
        if nodes.is_empty() || nodes.len() > VOTERS_MAX || !nodes.iter().all(member) {
            return Err(Rejection::Nodes);
        }
        let mut changed = false;
        for (id, node) in &mut self.nodes {
            let votes = nodes.contains(id);
            changed |= node.voter != votes;
            node.voter = votes;
        }
        self.touch(changed)
    }
}

impl GroupConfig {
    /// Retires the node's incarnation: it is no longer primary, and leaves the in-sync set unless
    /// it is the last member.
    pub(super) fn end_life(&mut self, id: NodeId) {
        if self.primary.is_some_and(|primary| primary.node == id) {
            self.primary = None;
        }
        if self.in_sync.len() > 1 {
            self.in_sync.retain(|member| member.node != id);
        }
    }
}

impl From<SettingsError> for Rejection {
    fn from(error: SettingsError) -> Rejection {
        Rejection::Settings(error)
    }
}

fn registered(from: &Registration, incarnation: Incarnation) -> Node {
    Node {
        incarnation,
        start: from.start,
        addresses: from.addresses.clone(),
        zone: from.zone.clone(),
        phase: Phase::Active,
        protocol: from.protocol,
        fingerprint: from.fingerprint,
        voter: false,
    }
}

fn all_up(up: BTreeSet<NodeId>) -> Health {
    Health { up, ..Health::default() }
}
