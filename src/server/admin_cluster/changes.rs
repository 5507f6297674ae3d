//! Translates operators' requests into commands for the cluster, or explains why they are refused
//! and what to do instead. Pure. Every request can be repeated.

use super::asked::{Asked, Verb};
use super::plan::placed;
use super::status::live_copies;
use super::{settings, synchronous};
use crate::dispatch::NOT_UPGRADED;
use cluster::control::majority::name_nodes;
use cluster::control::{
    Change as OfGroup, ControlCommand, ControlState, GroupChange, GroupConfig, Rejection,
    TOLERANT_NODES_MIN, Token, TokenHash, awaited_voters,
};
use cluster::database::Database;
use cluster::node::{Member, Node, NodeId, Phase};
use cluster::slot::{Group, SLOTS_PER_GROUP};
use crabcache_common::clock;
use crabcache_common::config::plural;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The result of a request, with a text for people.
#[derive(Debug)]
pub(super) enum Change {
    /// Nothing to do.
    Nothing(String),
    /// A command to propose.
    Order(Box<ControlCommand>, String),
    /// A command to propose, which leaves out this many groups that cannot be changed.
    Part(Box<ControlCommand>, String, usize),
}

type Changed = Result<Change, String>;

/// Translates a request, given the nodes that seem to be up.
pub(super) fn change(asked: &Asked, state: &ControlState, up: &BTreeSet<NodeId>) -> Changed {
    match asked {
        Asked::Settings { pairs, .. } => configure(state, up, pairs),
        Asked::Node { node, verb, force } => Wish { state, up, id: *node }.wish(*verb, *force),
        Asked::Move { first, last, to } => {
            let moving = first.group().number()..=last.group().number();
            let moving: Vec<Group> = moving.filter_map(Group::new).collect();
            Wish { state, up, id: *to }.take(&moving)
        }
        Asked::MoveDatabase { group, to } => move_database(state, up, *group, *to),
        Asked::Token { hash, node, ttl_ms } => Wish { state, up, id: *node }.admit(*hash, *ttl_ms),
        Asked::Recover { accepts_loss } => synchronous::recover(state, up, *accepts_loss),
        Asked::Status
        | Asked::Plan
        | Asked::SettingsOfNodes
        | Asked::Form { .. }
        | Asked::RecoverMajority { .. } => Ok(Change::Nothing("no change was requested".into())),
    }
}

fn configure(state: &ControlState, up: &BTreeSet<NodeId>, pairs: &[(String, String)]) -> Changed {
    let (settings, shared) = (settings::changed(state, pairs)?, settings::shared_change(pairs)?);
    // Setting a shared value again replaces the values that CONFIG SET has given to single nodes.
    if settings == state.settings && shared.is_empty() {
        return Ok(Change::Nothing("already set".into()));
    }
    synchronous::check_switch(state, &settings, up)?;
    let mut told = "changed".to_owned();
    let nodes = state.nodes.values().filter(|node| node.takes_copies()).count();
    if settings.factor != state.settings.factor && usize::from(settings.factor) > nodes {
        told = format!(
            "{told}; the effective replication factor is {nodes} until more nodes are added"
        );
    }
    if let Some(warning) = synchronous::min_isr_warning(state, &settings, up) {
        told = format!("{told}; {warning}");
    }
    let at = Some(state.revision);
    let command = if shared.is_empty() {
        ControlCommand::settings(settings, at)
    } else {
        let settings = (settings != state.settings).then(|| (settings.clone(), settings.extended));
        ControlCommand::Configure { shared, settings, at }
    };
    Ok(Change::Order(Box::new(command), told))
}

/// Makes a node the primary of a pinned database, or lets the database follow database 16.
fn move_database(
    state: &ControlState,
    up: &BTreeSet<NodeId>,
    group: Group,
    primary: Option<NodeId>,
) -> Changed {
    if !state.has_databases() {
        return Err(NOT_UPGRADED.into());
    }
    let (database, follows) = (group.database(), state.follows_standalone(group));
    let is_standalone = database == Database::STANDALONE;
    let told = match primary {
        None if is_standalone => return Err("ERR database 16 cannot follow itself".into()),
        None if follows => {
            return Ok(Change::Nothing(format!("database {database} already follows database 16")));
        }
        None => format!("database {database} follows database 16 again"),
        Some(id) => {
            Wish { state, up, id }.check_receives()?;
            let number = id.number();
            if !follows && state.group(group).target.first() == Some(&id) {
                let told = format!("database {database} is already assigned to node {number}");
                return Ok(Change::Nothing(told));
            }
            let others = match is_standalone {
                true => " and of the databases that follow it",
                false => ", which no longer follows database 16",
            };
            format!("node {number} will be the primary of database {database}{others}")
        }
    };
    Ok(Change::Order(Box::new(ControlCommand::PlaceDatabase { group, primary }), told))
}

/// A request about a node.
struct Wish<'a> {
    state: &'a ControlState,
    up: &'a BTreeSet<NodeId>,
    id: NodeId,
}

impl Wish<'_> {
    fn wish(&self, verb: Verb, force: bool) -> Changed {
        let node = self.node()?;
        match verb {
            Verb::Drain => self.drain(node),
            Verb::Undrain => self.undrain(node),
            Verb::Remove => self.remove(node, force),
            Verb::Forget => self.forget(node, force),
            Verb::Failover => self.fail_over(force),
        }
    }

    fn node(&self) -> Result<&Node, String> {
        self.state.nodes.get(&self.id).ok_or_else(|| {
            let members = self.state.nodes.iter().filter(|(_, node)| node.is_member());
            let known: Vec<String> = members.map(|(id, _)| id.number().to_string()).collect();
            let (id, known) = (self.id.number(), known.join(", "));
            format!("ERR unknown node {id}; the cluster's nodes are {known}")
        })
    }

    fn phase(&self, phase: Phase, told: String) -> Changed {
        // The decision depends on other settings, such as the number of nodes left, which someone
        // else may change.
        let (node, at) = (self.id, Some(self.state.revision));
        Ok(Change::Order(Box::new(ControlCommand::SetPhase { node, phase, at }), told))
    }

    fn drain(&self, node: &Node) -> Changed {
        let id = self.id.number();
        match node.phase {
            Phase::Draining => Ok(Change::Nothing(format!("node {id} is already draining"))),
            Phase::Leaving => {
                Err(format!("ERR node {id} is being removed, which already drains it"))
            }
            Phase::Joining => Err(format!("ERR node {id} has never started and stores nothing")),
            Phase::Gone => Err(gone(id)),
            Phase::Active => {
                let others = self.heirs(false)?;
                let note = self.fewer_copies(others);
                let told = format!("node {id} is moving its groups to other nodes{note}");
                self.phase(Phase::Draining, told)
            }
        }
    }

    fn undrain(&self, node: &Node) -> Changed {
        let id = self.id.number();
        match node.phase {
            Phase::Active => Ok(Change::Nothing(format!("node {id} is not draining"))),
            Phase::Joining => Err(format!("ERR node {id} has never started")),
            Phase::Gone => Err(gone(id)),
            Phase::Draining | Phase::Leaving => {
                self.phase(Phase::Active, format!("node {id} is receiving groups again"))
            }
        }
    }

    fn remove(&self, node: &Node, force: bool) -> Changed {
        let id = self.id.number();
        match node.phase {
            Phase::Gone => Ok(Change::Nothing(format!("node {id} was removed"))),
            Phase::Leaving => Ok(Change::Nothing(format!("node {id} is already being removed"))),
            Phase::Joining => self.phase(Phase::Gone, format!("node {id} was removed")),
            Phase::Active | Phase::Draining => {
                // The default mode adapts to the size of the cluster.
                let settings = &self.state.settings;
                let is_default = settings.is_sync_by_default();
                let others = self.heirs(is_default && self.state.staying_nodes() == 2)?;
                let factor =
                    if is_default { settings.factor.into() } else { settings.factor_max() };
                if others < factor && !force {
                    let (kind, setting) = match factor > usize::from(self.state.settings.factor) {
                        true => ("synchronous replication", "sync_replication_factor"),
                        false => ("replication", "replication_factor"),
                    };
                    return Err(format!(
                        "ERR only {others} would be left for {kind} factor {factor}: add a \
                         node first, lower {setting}, or use FORCE"
                    ));
                }
                let mut note = self.fewer_copies(others);
                if self.state.staying_nodes() == TOLERANT_NODES_MIN {
                    note.push_str("; two nodes have only one voter, and stop serving if it fails");
                }
                note.extend(self.kept_vote().map(|why| format!("; it {why}")));
                self.phase(
                    Phase::Leaving,
                    format!("node {id} is moving its groups to other nodes{note}"),
                )
            }
        }
    }

    /// Explains why the node must remain a voter for now, if it must.
    fn kept_vote(&self) -> Option<String> {
        let down = BTreeSet::from_iter(awaited_voters(self.state, self.up, self.id));
        (!down.is_empty())
            .then(|| format!("keeps its vote until {} can take it", name_nodes(&down)))
    }

    /// Number of other nodes that store groups, or an error if none can take over this node's.
    fn heirs(&self, becomes_async: bool) -> Result<usize, String> {
        let id = self.id.number();
        let keeps = |(other, node): &(&NodeId, &Node)| **other != self.id && node.takes_copies();
        let others: Vec<NodeId> =
            self.state.nodes.iter().filter(keeps).map(|(other, _)| *other).collect();
        if others.is_empty() {
            return Err(format!("ERR {} (node {id})", explain(Rejection::LastNode)));
        }
        if !others.iter().any(|other| self.up.contains(other)) {
            return Err(format!("ERR no other node is up to take the groups of node {id}"));
        }
        let min_isr = usize::from(self.state.settings.extended.min_isr);
        if others.len() < min_isr && !self.state.settings.synchronous().is_empty() && !becomes_async
        {
            return Err(format!(
                "ERR synchronous databases need min_isr = {min_isr} nodes besides node {id}: add a \
                 node first"
            ));
        }
        Ok(others.len())
    }

    /// Warns if the other nodes, or those of them that are up, are too few for all replicas.
    fn fewer_copies(&self, others: usize) -> String {
        let (factor, mut note) = (self.state.settings.factor_max(), String::new());
        if others < factor {
            note =
                format!("; the effective replication factor will be {others} instead of {factor}");
            if others >= usize::from(self.state.settings.factor) {
                note += " for synchronous databases";
            }
        }
        let heirs = self.state.nodes.iter().filter(|(id, it)| **id != self.id && it.takes_copies());
        let down = BTreeSet::from_iter(heirs.map(|(id, _)| *id).filter(|id| !self.up.contains(id)));
        if !down.is_empty() && others - down.len() < factor {
            note += &format!(
                "; warning: with {} down, too few nodes can take its replicas, so it keeps some \
                 until enough are up",
                name_nodes(&down)
            );
        }
        note
    }

    fn forget(&self, node: &Node, force: bool) -> Changed {
        let id = self.id.number();
        if node.phase == Phase::Gone {
            return Ok(Change::Nothing(format!("node {id} was removed")));
        }
        let matching = |matches: &dyn Fn(&GroupConfig) -> bool| -> Vec<Group> {
            let groups = self.state.groups_with_pinned().filter(|(_, config)| matches(config));
            groups.map(|(group, _)| group).collect()
        };
        let keeps = matching(&|config| config.is_holder(self.id));
        if self.up.contains(&self.id) && !keeps.is_empty() {
            return Err(format!(
                "ERR node {id} is up and stores {}: remove it, or stop it first",
                held_text(&keeps)
            ));
        }
        if self.up.contains(&self.id) && node.phase == Phase::Active {
            return Err(format!("ERR node {id} is up and could receive groups: remove it instead"));
        }
        if let Some(why) = self.kept_vote().filter(|_| !force) {
            return Err(format!("ERR node {id} {why}: start or remove what is down, or use FORCE"));
        }
        let holds = |config: &GroupConfig| config.in_sync(self.id).is_some();
        let only = matching(&|c| holds(c) && live_copies(self.state, c, self.up) == 0);
        if !only.is_empty() && !force {
            return Err(format!(
                "ERR node {id} has the only complete replica of {}: restart it, or use FORCE to \
                 give up its data",
                held_text(&only)
            ));
        }
        self.phase(Phase::Gone, format!("node {id} was removed"))
    }

    fn fail_over(&self, force: bool) -> Changed {
        let id = self.id.number();
        if self.up.contains(&self.id) && !force {
            return Err(format!(
                "ERR node {id} is up: drain it to avoid data loss; FORCE fails over immediately \
                 and loses writes that have not been replicated yet"
            ));
        }
        let (mut changes, mut alone) = (Vec::new(), 0_usize);
        for (group, config) in self.state.groups_with_pinned() {
            let Some(from) = config.primary.filter(|primary| primary.node == self.id) else {
                continue;
            };
            let able = |to: &&Member| {
                **to != from && self.state.is_current(**to) && self.up.contains(&to.node)
            };
            match config.in_sync.iter().find(able) {
                Some(&to) => {
                    let change = OfGroup::Failover { from: Some(from), to };
                    changes.push(GroupChange { group, version: config.version, change });
                }
                None => alone += 1,
            }
        }
        let count = changes.len();
        if count == 0 && alone > 0 {
            let alone = groups_text(alone);
            return Err(format!(
                "ERR no other live node has a replica of this node's {alone} that can take over; \
                 see `crabcache cluster status`"
            ));
        }
        if count == 0 {
            return Ok(Change::Nothing(format!("node {id} is not the primary of any group")));
        }
        let groups: Vec<Group> = changes.iter().map(|change| change.group).collect();
        let told = format!("failed over {} from node {id}", held_text(&groups));
        let command = Box::new(ControlCommand::Change(changes));
        Ok(match alone {
            0 => Change::Order(command, told),
            alone => {
                let told = format!("{told}; {alone} more have no complete replica on another node");
                Change::Part(command, told, alone)
            }
        })
    }

    /// Lets the node join with the token that has this hash.
    fn admit(&self, hash: TokenHash, ttl_ms: u64) -> Changed {
        let id = self.id.number();
        if self.state.nodes.get(&self.id).is_some_and(|node| node.is_member()) {
            return Err(format!("ERR node {id} is already in the cluster and needs no token"));
        }
        let expires_at_ms = clock::now().0.saturating_add(ttl_ms);
        let token = Token { node: Some(self.id), expires_at_ms };
        let told = format!("node {id} may join within {} s", ttl_ms / 1000);
        Ok(Change::Order(Box::new(ControlCommand::AddToken { hash, token }), told))
    }

    fn check_receives(&self) -> Result<(), String> {
        if self.node()?.takes_copies() && self.up.contains(&self.id) {
            return Ok(());
        }
        let id = self.id.number();
        Err(format!("ERR node {id} cannot receive groups: it is draining, removed or down"))
    }

    /// Makes the node primary of these groups. If it would then have more than its share, it gives
    /// others in return; otherwise the planner would move the same groups back.
    fn take(&self, moving: &[Group]) -> Changed {
        let id = self.id.number();
        self.check_receives()?;
        let most = usize::from(self.state.settings.moves_max);
        if moving.len() > most {
            return Err(format!(
                "ERR the range covers {} of {SLOTS_PER_GROUP} slots, but at most {most} can move \
                 at a time: move smaller ranges, or raise the limit with `crabcache cluster config \
                 set moves_max={}`",
                groups_text(moving.len()),
                moving.len()
            ));
        }
        let before: Vec<Vec<NodeId>> =
            self.state.groups().map(|(_, config)| config.target.clone()).collect();
        let at = |group: &Group| usize::from(group.number());
        let mut then = before.clone();
        for group in moving {
            cancel_move_from(self.state.group(*group), &mut then[at(group)], self.id);
            put_first(&mut then[at(group)], self.id);
        }
        if then == before {
            return Ok(Change::Nothing(format!("these slots are already assigned to node {id}")));
        }
        let given_back = |targets: &[Vec<NodeId>]| {
            moving.iter().filter(|group| targets[at(group)].first() != Some(&self.id)).count()
        };
        let mut even = placed(&then, self.state, self.up);
        if given_back(&even) > 0 {
            let moved: BTreeSet<usize> = moving.iter().map(at).collect();
            self.give_in_return(&before, &mut then, &moved);
            even = placed(&then, self.state, self.up);
        }
        let back = given_back(&even);
        let differ = before.iter().zip(&even).filter(|(now, then)| now != then).count();
        if back == 0 && differ <= MOVED_WITH * moving.len() {
            // Order the moves that restore the balance together with the requested ones, or the
            // planner could begin by moving those back. If much more has to move anyway, it is left
            // to the planner.
            then = even;
        }
        let differ = Group::all().zip(&then).filter(|(group, to)| before[at(group)] != **to);
        let changes: Vec<GroupChange> = differ
            .map(|(group, to)| {
                let version = self.state.group(group).version;
                GroupChange { group, version, change: OfGroup::Target(to.clone()) }
            })
            .collect();
        let mut told = format!("node {id} will be the primary of {}", groups_text(moving.len()));
        let returned = changes.len().saturating_sub(moving.len());
        if returned > 0 {
            told.push_str(&format!(", and {returned} others move away in exchange"));
        }
        if back > 0 {
            told.push_str(&format!("; automatic rebalancing will move {back} back"));
        }
        Ok(Change::Order(Box::new(ControlCommand::Change(changes)), told))
    }

    fn give_in_return(
        &self,
        before: &[Vec<NodeId>],
        then: &mut [Vec<NodeId>],
        moved: &BTreeSet<usize>,
    ) {
        for &g in moved {
            let Some(&giver) = before[g].first().filter(|giver| **giver != self.id) else {
                continue;
            };
            // Return the same: a replica, or only the role of primary.
            let had_copy = before[g].contains(&self.id);
            let own = |h: &usize| !moved.contains(h) && then[*h].first() == Some(&self.id);
            let alike = |h: &usize| then[*h].contains(&giver) == had_copy;
            let mut all = 0..then.len();
            let other = all.clone().find(|h| own(h) && alike(h)).or_else(|| all.find(own));
            if let Some(h) = other {
                put_first(&mut then[h], giver);
            }
        }
    }
}

/// Formats a number of groups.
pub(super) fn groups_text(count: usize) -> String {
    plural(count as u64, "group", "groups")
}

/// Formats the numbers of slot groups and pinned databases among these groups.
fn held_text(groups: &[Group]) -> String {
    let pinned = groups.iter().filter(|group| group.is_pinned()).count();
    let databases = plural(pinned as u64, "database", "databases");
    match (groups.len() - pinned, pinned) {
        (slots, 0) => groups_text(slots),
        (0, _) => databases,
        (slots, _) => format!("{} and {databases}", groups_text(slots)),
    }
}

/// Most groups that move in total for each group that an operator moves.
const MOVED_WITH: usize = 3;

/// If the group is moving away from `node`, puts it in the place of the node that has yet to
/// receive the replica, which may have no memory for it.
fn cancel_move_from(config: &GroupConfig, target: &mut [NodeId], node: NodeId) {
    if config.in_sync(node).is_some()
        && !target.contains(&node)
        && let Some(receiver) = target.iter_mut().find(|other| config.in_sync(**other).is_none())
    {
        *receiver = node;
    }
}

/// Puts `node` first in the list. The former first node is replaced, or changes places with it.
fn put_first(target: &mut Vec<NodeId>, node: NodeId) {
    match target.iter().position(|holder| *holder == node) {
        Some(place) => target.swap(0, place),
        None if target.is_empty() => target.push(node),
        None => target[0] = node,
    }
}

fn gone(id: u64) -> String {
    format!("ERR node {id} was removed: restart it to join again")
}

/// Error code of a rejection, which tells whether the same request may succeed later.
pub(super) fn code(rejection: Rejection) -> &'static str {
    let meanwhile = [Rejection::Version, Rejection::NotPrimary, Rejection::Incarnation];
    if meanwhile.contains(&rejection) { "TRYAGAIN" } else { "ERR" }
}

/// Explains a rejection to people.
pub(super) fn explain(rejection: Rejection) -> Cow<'static, str> {
    let text = match rejection {
        Rejection::NotFormed => "the cluster has not been formed yet",
        Rejection::AlreadyFormed => "the cluster has already been formed",
        Rejection::Nodes => "the list of nodes is invalid",
        Rejection::UnknownNode => "no such node",
        Rejection::Forgotten => "the node was removed: restart it to join again",
        Rejection::Token => "the token is invalid or was already used",
        Rejection::Protocol => "the node does not support the cluster's protocol",
        Rejection::Phase => "the node cannot make this transition from its current state",
        Rejection::LastNode => "the last node with data cannot be drained",
        Rejection::Settings(error) => return settings::explain(error),
        Rejection::Revision => {
            "the settings or a node's state changed concurrently: check them and try again"
        }
        Rejection::Version => "the group has changed: try again",
        Rejection::NotPrimary => "the group's primary has changed: try again",
        Rejection::Incarnation => "the node has restarted: try again",
        Rejection::NotActive => "the node is draining, leaving or removed",
        Rejection::NotHolder => "the node has no replica of the group",
        Rejection::AlreadyHolder => "the node already has a replica of the group",
        Rejection::Primary => "the group cannot be removed from its primary",
        Rejection::Floor => "too few complete replicas would be left",
        Rejection::Target => "the list of nodes for the group is invalid",
        Rejection::Mode => "the replication mode does not allow this change",
        Rejection::Indexes => "the search indexes would exceed a limit",
        Rejection::Functions => "the function libraries would exceed the size limit",
        Rejection::Users => "the users would exceed the size limit",
        Rejection::SharedSettings => settings::TOO_LARGE,
    };
    text.into()
}
