//! Commands that change a cluster. A node accepts or refuses each change, then the command waits
//! until it is done. All can be repeated and interrupted: accepted changes continue by themselves.

use super::blocked::Blocked;
use super::document::{Plan, Settings, Status, Wished, read};
use super::show;
use super::wait::{Progress, Watch, pause};
use super::{CallResult, Waiting, print};
use crate::cli::client::{CallError, Target};
use crate::limits::operators::{ADMIN_ASKS_MAX, ADMIN_LINE_MS, ADMIN_POLL_MS};
use ::cluster::control::Settings as ClusterSettings;
use clap::Args;
use cluster::database::PINNED_DATABASES;
use crabcache_common::clock;
use crabcache_common::config::{parse_duration, plural};
use std::time::Duration;

/// A node, and how to wait for it.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Node {
    /// ID of the node, as shown by `status`.
    node: u64,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    target: Target,
}

/// Options of `remove`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Remove {
    #[command(flatten)]
    node: Node,
    /// Remove the node even if too few nodes remain for all replicas. If it is down, remove it as
    /// soon as other nodes have its data.
    #[arg(long)]
    force: bool,
}

/// A node, and whether to ignore objections.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Forced {
    /// ID of the node, as shown by `status`.
    node: u64,
    /// Continue even if data may be lost.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

/// Options of `rebalance`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Rebalance {
    /// Only show what would move.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    target: Target,
}

/// Options of `move`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Move {
    /// A slot from 0 to 16383, or a range such as 0-31. Slots move in groups of 16, at most
    /// `moves_max` groups at a time (48 by default): 0-767, then 768-1535; or raise it with
    /// `config set moves_max=N`.
    #[arg(required_unless_present_any = ["db", "follow"], conflicts_with = "db")]
    slots: Option<String>,
    /// A pinned database from 1 to 16, instead of slots. Database 16 also moves all that have not
    /// been moved separately.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    db: Option<String>,
    /// Node that becomes the primary.
    #[arg(long, value_name = "NODE", required_unless_present = "follow")]
    to: Option<u64>,
    /// Let the database follow database 16 again.
    #[arg(long, requires = "db", conflicts_with_all = ["to", "slots"])]
    follow: bool,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    target: Target,
}

/// Options of `recover`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Recover {
    /// Continue from the most complete replica on a running node, or empty. Without this, only
    /// show what is affected.
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    target: Target,
}

/// Options of `recover-majority`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct RecoverMajority {
    /// IDs of all lost nodes, such as 1,2. They must be stopped or empty, not just unreachable.
    #[arg(long, required = true, value_name = "NODES", value_delimiter = ',')]
    without: Vec<u64>,
    /// Give up the data that only those nodes have. Without this, only show what would be lost.
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    target: Target,
}

/// Options of `form`.
#[derive(Args, Clone, Debug)]
pub(in crate::cli) struct Form {
    /// Seed to skip, as written in cluster.seeds; may be repeated. Use this only if no seed
    /// belongs to a cluster, or there will be two clusters.
    #[arg(long, required_unless_present = "accept_data_loss", value_name = "HOST:PORT")]
    without: Vec<String>,
    /// Start the groups of an earlier cluster empty if no seed has them. `status` lists them.
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    target: Target,
}

/// Requests a change and prints the node's answer.
pub(super) fn wish(target: &Target, words: &[&str]) -> CallResult {
    tell(target, &target.ask(words)?)
}

/// Requests a change that is made group by group, and repeats it for groups that changed meanwhile.
fn wish_all(target: &Target, words: &[&str]) -> CallResult {
    let mut asks = 0;
    loop {
        asks += 1;
        let answer = match target.ask(words) {
            Err(CallError::TryAgain(_)) if asks < ADMIN_ASKS_MAX => {
                pause(ADMIN_POLL_MS);
                continue;
            }
            answer => answer?,
        };
        let failed = read::<Wished>(&answer)?.failed;
        let is_last = failed == 0 || asks == ADMIN_ASKS_MAX;
        // Programs get a single answer.
        if is_last || !target.json {
            tell(target, &answer)?;
        }
        if failed == 0 {
            return Ok(());
        }
        if is_last {
            let groups = plural(failed, "group", "groups");
            let again = "run the same command again to retry them";
            return Err(CallError::Other(format!("failed for {groups}: {again}")));
        }
        pause(ADMIN_POLL_MS);
    }
}

fn tell(target: &Target, answer: &str) -> CallResult {
    if target.json {
        print(&format!("{answer}\n"));
    } else {
        let wished: Wished = read(answer)?;
        print(&format!("{}\n", wished.message));
    }
    Ok(())
}

/// Prints a line, unless JSON was requested.
pub(super) fn say(target: &Target, text: &str) {
    if !target.json {
        print(&format!("{text}\n"));
    }
}

pub(super) fn drain(options: &Node) -> CallResult {
    let id = options.node;
    wish(&options.target, &["DRAIN", &id.to_string()])?;
    if options.waiting.no_wait {
        return Ok(());
    }
    let mut watch = Watch::new(&options.target, &options.waiting);
    empty(&mut watch, id)?;
    say(
        &options.target,
        &format!("node {id} is drained; `crabcache cluster undrain {id}` moves groups back to it"),
    );
    Ok(())
}

/// Waits until a node stores nothing.
fn empty(watch: &mut Watch<'_>, id: u64) -> Result<Status, CallError> {
    let (mut most, mut blocked) = (0, Blocked::default());
    watch.until_asked(|_, status| {
        let left = status.node(id).map_or(0, |node| node.keeps());
        most = most.max(left);
        if left == 0 {
            return Ok(Progress::Done);
        }
        blocked.check(status, &undrain_hint(id))?;
        let percent = (most - left) * 100 / most.max(1);
        let waits = show::waits(status);
        Ok(Progress::At(format!(
            "node {id} has {left} of {most} replicas left, {percent} % moved{waits}"
        )))
    })
}

fn undrain_hint(id: u64) -> String {
    format!("; `crabcache cluster undrain {id}` cancels it")
}

/// Waits until a node stores nothing, or, if it is down, until its data is on other nodes.
fn abandon(watch: &mut Watch<'_>, id: u64) -> Result<Status, CallError> {
    let (number, mut blocked) = (id.to_string(), Blocked::default());
    watch.until_asked(|watch, status| {
        let Some(node) = status.node(id).filter(|node| node.keeps() > 0) else {
            return Ok(Progress::Done);
        };
        let left = node.keeps();
        if node.up {
            blocked.check(status, &undrain_hint(id))?;
            let waits = show::waits(status);
            return Ok(Progress::At(format!("node {id} has {left} replicas left{waits}")));
        }
        match watch.ask(&["FORGET", &number]) {
            Ok(_) => Ok(Progress::Done),
            // The node is up after all, or has a group's only replica, which others will receive.
            // Only `forget` discards a pinned database.
            Err(CallError::Refused(why)) => {
                let forget = format!("run `crabcache cluster forget {id} --force`");
                Ok(Progress::At(why.replace("use --force", &forget) + &show::waits(status)))
            }
            Err(error) => Err(error),
        }
    })
}

pub(super) fn undrain(options: &Node) -> CallResult {
    wish(&options.target, &["UNDRAIN", &options.node.to_string()])?;
    wait_if_asked(&options.target, &options.waiting)
}

/// Waits until no group is left to move.
pub(super) fn wait_if_asked(target: &Target, waiting: &Waiting) -> CallResult {
    if waiting.no_wait {
        return Ok(());
    }
    until_balanced(&mut Watch::new(target, waiting), target).map(drop)
}

/// Waits until no group is left to move and returns the cluster's status.
pub(super) fn until_balanced(watch: &mut Watch<'_>, target: &Target) -> Result<Status, CallError> {
    let (mut blocked, mut has_advice) = (Blocked::default(), false);
    let (mut left, mut next_plan_ms) = (0, 0);
    let status = watch.until_asked(|watch, status| {
        let groups = |count: u32| plural(count.into(), "group", "groups");
        if status.groups.moving > 0 {
            blocked.check(status, "")?;
            // The plan has the groups that have not begun to move, and is costly for the node.
            if clock::boot_millis() >= next_plan_ms {
                let plan = watch.ask(&["PLAN"]).and_then(|reply| read::<Plan>(&reply));
                left = status.groups.moving + plan.map_or(0, |plan| plan.groups);
                next_plan_ms = clock::boot_millis() + ADMIN_LINE_MS;
            }
            let (left, waits) = (groups(left), show::waits(status));
            let moving = groups(status.groups.moving);
            return Ok(Progress::At(format!("{moving} migrating{waits}; {left} still to move")));
        }
        if let Some(progress) = migrating_databases(status) {
            blocked.check(status, "")?;
            return Ok(progress);
        }
        // Even if nothing moves, the leader may not have planned yet.
        let plan: Plan = read(&watch.ask(&["PLAN"])?)?;
        if plan.groups == 0 {
            has_advice = plan.has_advice();
            return Ok(Progress::Done);
        }
        blocked.check(status, "")?;
        Ok(Progress::At(format!("{} still to move", groups(plan.groups))))
    })?;
    let advice = "`crabcache cluster rebalance --plan` shows the advised swaps";
    match show::imbalance(&status, has_advice) {
        Some(line) if has_advice => say(target, &format!("{line}: {advice}")),
        Some(line) => say(target, &line),
        None => say(target, "the cluster is balanced"),
    }
    Ok(status)
}

pub(super) fn remove(options: &Remove) -> CallResult {
    let Remove { node: Node { node: id, waiting, target }, force } = options;
    let number = id.to_string();
    let mut words = vec!["REMOVE", &number];
    words.extend(force.then_some("FORCE"));
    let before = Status::of(target)?;
    wish(target, &words)?;
    if before.gone.contains(id) {
        return Ok(());
    }
    if waiting.no_wait {
        say(
            target,
            &format!(
                "the node is being removed; run `crabcache cluster remove {id}` again to wait for \
                 it and finish"
            ),
        );
        return Ok(());
    }
    let mut watch = Watch::new(target, waiting);
    let status = if *force { abandon(&mut watch, *id) } else { empty(&mut watch, *id) }?;
    if status.node(*id).is_some() {
        linger(&mut watch, target, *id)?;
        watch.ask(&["FORGET", &number])?;
    }
    say(target, &format!("node {id} was removed; you can stop its process"));
    Ok(())
}

/// Waits while a removed node still serves clients: until they are gone, or for the time in
/// `linger`.
fn linger(watch: &mut Watch<'_>, target: &Target, id: u64) -> CallResult {
    let linger = match watch.ask(&["SETTINGS"]) {
        // `@operate` may remove a node, but not read the settings.
        Err(CallError::Refused(why)) if why.starts_with("NOPERM") => {
            Some(Duration::from_millis(ClusterSettings::default().linger_ms))
        }
        answer => {
            let settings: Settings = read(&answer?)?;
            settings.settings.get("linger").and_then(|text| parse_duration(text))
        }
    };
    let now_ms = || clock::monotonic_nanos() / 1_000_000;
    let until = now_ms() + linger.map_or(0, |time| u64::try_from(time.as_millis()).unwrap_or(0));
    watch.until(|status| {
        let Some(node) = status.node(id).filter(|node| node.up) else { return Progress::Done };
        let left = until.saturating_sub(now_ms()).div_ceil(1000);
        let address = node.address_for(target.is_tls());
        let clients = address.and_then(|address| clients(&target.at(address)));
        match clients {
            Some(0) => Progress::Done,
            _ if left == 0 => Progress::Done,
            Some(count) => {
                let clients = plural(count, "client", "clients");
                Progress::At(format!("node {id} is empty but still has {clients}; {left} s left"))
            }
            None => Progress::At(format!(
                "node {id} is empty; waiting up to {left} s for its clients to disconnect"
            )),
        }
    })?;
    pause(ADMIN_POLL_MS);
    Ok(())
}

/// Number of other clients connected to a node; `None` if unknown.
fn clients(target: &Target) -> Option<u64> {
    let info = target.call(&["INFO", "clients"]).ok()?;
    let line = info.lines().find_map(|line| line.strip_prefix("connected_clients:"))?;
    line.trim().parse::<u64>().ok().map(|count| count.saturating_sub(1))
}

pub(super) fn rebalance(options: &Rebalance) -> CallResult {
    if !options.plan {
        return wait_if_asked(&options.target, &options.waiting);
    }
    let answer = options.target.ask(&["PLAN"])?;
    if options.target.json {
        print(&format!("{answer}\n"));
    } else {
        print(&show::plan(&read(&answer)?, &Status::of(&options.target)?));
    }
    Ok(())
}

pub(super) fn move_data(options: &Move) -> CallResult {
    match (&options.db, &options.slots, &options.to) {
        (Some(database), ..) => move_database(options, database),
        (None, Some(slots), Some(to)) => move_slots(options, slots, to),
        (None, ..) => Err(CallError::Other("expected slots or --db, and --to".into())),
    }
}

fn move_database(options: &Move, database: &str) -> CallResult {
    let Move { to, waiting, target, .. } = options;
    wish(target, &["MOVEDB", database, &to.map_or("FOLLOW".into(), |to| to.to_string())])?;
    let Some(number) = database.parse::<u8>().ok().filter(|_| !waiting.no_wait) else {
        return Ok(());
    };
    let mut blocked = Blocked::default();
    let status = Watch::new(target, waiting).until_asked(|_, status| {
        blocked.check(status, "")?;
        // The databases that follow database 16 get their new targets a moment after it.
        let is_separate = |n: u8| status.databases.iter().any(|d| d.database == n && d.separate);
        let standalone = primary_of(status, PINNED_DATABASES);
        let is_placed = |n: u8| is_separate(n) || primary_of(status, n) == standalone;
        Ok(match migrating_databases(status) {
            Some(progress) => progress,
            None if (1..PINNED_DATABASES).all(is_placed) => Progress::Done,
            None => Progress::At("waiting for the databases that follow database 16".into()),
        })
    })?;
    match primary_of(&status, number) {
        Some(node) if to.is_none_or(|to| to == node) => {
            say(target, &format!("node {node} is the primary of database {number}"));
            Ok(())
        }
        _ => Err(CallError::Other(format!(
            "a failover or another change interrupted the move of database {number}: run the same \
             command again"
        ))),
    }
}

fn primary_of(status: &Status, database: u8) -> Option<u64> {
    let node = status.nodes.iter().find(|node| node.primary_of_databases.contains(&database));
    node.map(|node| node.id)
}

/// The progress of the pinned databases, if any is moving.
fn migrating_databases(status: &Status) -> Option<Progress> {
    let moving = Some(status.pinned_groups.moving).filter(|moving| *moving > 0)?;
    let moving = plural(moving.into(), "database", "databases");
    Some(Progress::At(format!("{moving} migrating{}", show::waits(status))))
}

fn move_slots(options: &Move, slots: &str, to: &u64) -> CallResult {
    let Move { waiting, target, .. } = options;
    let (first, last) = slots.split_once('-').unwrap_or((slots, slots));
    wish_all(target, &["MOVE", first, last, &to.to_string()])?;
    if waiting.no_wait {
        return Ok(());
    }
    let status = until_balanced(&mut Watch::new(target, waiting), target)?;
    let (Ok(first), Ok(last)) = (first.parse::<u16>(), last.parse()) else { return Ok(()) };
    match status.node(*to).map_or(0, |node| node.lacks(first..=last)) {
        0 => Ok(()),
        lacking => Err(CallError::Other(format!(
            "node {to} is not the primary of {lacking} of these slots: automatic rebalancing moved \
             them again"
        ))),
    }
}

pub(super) fn forced(verb: &str, options: &Forced) -> CallResult {
    let number = options.node.to_string();
    let mut words = vec![verb, &number];
    words.extend(options.force.then_some("FORCE"));
    wish_all(&options.target, &words)
}

pub(super) fn recover(options: &Recover) -> CallResult {
    let mut words = vec!["RECOVER"];
    words.extend(options.accept_data_loss.then_some("ACCEPT-DATA-LOSS"));
    wish_all(&options.target, &words)
}

pub(super) fn recover_majority(options: &RecoverMajority) -> CallResult {
    let nodes: Vec<String> = options.without.iter().map(u64::to_string).collect();
    let mut words = vec!["RECOVER-MAJORITY"];
    words.extend(nodes.iter().map(String::as_str));
    words.extend(options.accept_data_loss.then_some("ACCEPT-DATA-LOSS"));
    wish(&options.target, &words)
}

pub(super) fn form(options: &Form) -> CallResult {
    let mut words = vec!["FORM"];
    words.extend(options.without.iter().map(String::as_str));
    words.extend(options.accept_data_loss.then_some("ACCEPT-DATA-LOSS"));
    wish(&options.target, &words)
}
