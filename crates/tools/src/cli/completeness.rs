//! Decides, for all commands that move data, whether a source has all the data and whether a target
//! can load a function library. The commands only collect the evidence. Pure.

mod lua_syntax;

use super::{Product, SharedCheck};
use cluster::database::{Database, name_databases};
use cluster::group_set::GroupSet;
use cluster::slot::{GROUPS, GROUPS_WITH_PINNED, Group};
use crabcache_common::config::plural;
use crabcache_common::vitals::StandbyFacts;
use crabcache_wal::wal::backup::{BackupFacts, Contents};

const FROM_STANDBY: &str =
    "this backup was made from a standby that may have had only part of the data";
const DENIED_STATUS: &str =
    "not checked: whether the source is a standby; the user needs +crabcache|status";
const LOST_PRODUCERS: &str = "some streams were copied without their IDMP IDs or settings, so a \
    producer's retry can add a duplicate";

/// Something that a command has learnt about its source, or about its copy of that.
#[derive(Clone, Copy)]
pub(super) enum Evidence<'a> {
    /// What a backup or a snapshot lacks, and the database that the user has chosen.
    File { absent: &'a GroupSet, has_incomplete_source: bool, database: Option<u64> },
    /// What a CrabCache cluster reports about its pair, if it is part of one.
    Pair(Option<&'a StandbyFacts>),
    /// The user may not ask a CrabCache node whether its cluster is part of a pair.
    DeniedStatus,
    /// A Redis or Valkey at this address is a replica, with this `master_link_status`.
    Replica { address: &'a str, link: Option<&'a str> },
    /// The port serves this database as 0, and the real database 0 may have keys.
    StandalonePort(u64),
    /// The number of writes to the selected keys that the source has counted during their copy.
    Writes(u64),
    /// The node at this address reported its writes before the copy, but not after it.
    LostCounter { address: &'a str },
    /// The number of large keys that may have been written to, and could not be compared again.
    Uncompared(u64),
    /// The target lacks IDMP IDs or settings that [a producer needs](rdb::Idempotence::is_needed).
    LostProducers,
}

impl<'a> Evidence<'a> {
    pub(super) fn of_backup(facts: &'a BackupFacts) -> Evidence<'a> {
        let has_incomplete_source = facts.has_incomplete_source;
        Evidence::File { absent: &facts.absent, has_incomplete_source, database: None }
    }

    pub(super) fn of_file(contents: &'a Contents, database: Option<u64>) -> Evidence<'a> {
        let has_incomplete_source = contents.has_incomplete_source;
        Evidence::File { absent: &contents.absent, has_incomplete_source, database }
    }
}

/// What the options say about a source that is not complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    /// It is an error, which `--allow-partial` would avoid.
    Reject,
    /// The same, except for a superseded cluster, whose backup saves its writes before a failback.
    RejectUnlessSuperseded,
    /// The user accepts it.
    Accept,
    /// It cannot be accepted, because the result would replace a complete backup.
    ProtectBackups,
}

impl Policy {
    pub(super) fn of(allow_partial: bool) -> Policy {
        if allow_partial { Policy::Accept } else { Policy::Reject }
    }
}

/// When a cluster that may lack data of its peer can be complete again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    /// Within seconds, if the cause is a failover among its own nodes.
    Soon,
    /// Once its link works and it has caught up.
    Later,
    /// Only after an operator has acted.
    Manual,
}

impl Recovery {
    /// `None` if the cluster is complete.
    pub(super) fn of(facts: &StandbyFacts) -> Option<Recovery> {
        standby_gap(facts)?;
        let groups = facts.groups;
        Some(if is_superseded(facts) || !facts.is_paired || groups.partial + groups.diverged > 0 {
            Recovery::Manual
        } else if groups.copying + unreported_groups(facts) > 0 {
            Recovery::Soon
        } else {
            Recovery::Later
        })
    }
}

/// Returns a warning if the source is incomplete and the policy accepts that. The error says what
/// is missing and what to do, and must lead to exit code 1.
pub(super) fn check_source(
    evidence: Evidence<'_>,
    policy: Policy,
) -> Result<Option<String>, String> {
    let gap = match evidence {
        Evidence::File { absent, has_incomplete_source, database } => {
            let standby = has_incomplete_source.then(|| FROM_STANDBY.to_owned());
            let gaps = standby.into_iter().chain(absent_groups(absent, database));
            gaps.reduce(|first, second| format!("{first}, and {second}"))
        }
        Evidence::Pair(facts) => facts.and_then(standby_gap),
        Evidence::DeniedStatus => Some(DENIED_STATUS.to_owned()),
        Evidence::Replica { link: Some("up"), .. }
        | Evidence::Writes(0)
        | Evidence::Uncompared(0) => None,
        // Such a replica may be empty, or about to be emptied, so no option accepts it.
        Evidence::Replica { address, link } => {
            let problem = match link {
                Some(_) => "is down: wait until it has synced",
                None => "cannot be checked: allow INFO",
            };
            return Err(format!(
                "the source {address} is a replica whose link to its primary {problem}, or name \
                 the primary"
            ));
        }
        Evidence::StandalonePort(zero) => Some(format!(
            "not copied: any keys in the source's real database 0, since this port serves \
             database {zero} as 0; name the main port to copy both"
        )),
        Evidence::LostCounter { address } => Some(format!(
            "the source {address} restarted, stopped responding or reset its statistics during the \
             copy, so the target may lack writes: run the command again with --replace"
        )),
        Evidence::LostProducers => Some(LOST_PRODUCERS.to_owned()),
        Evidence::Uncompared(count) => Some(format!(
            "the source had writes during the copy, and {} could not be compared again: stop the \
             writers and run the command again with --replace",
            plural(count, "large key", "large keys")
        )),
        Evidence::Writes(count) => Some(format!(
            "the source had {} during the copy, which the target may lack: stop the writers and \
             run the command again with --replace",
            plural(count, "write", "writes")
        )),
    };
    let is_superseded = matches!(evidence, Evidence::Pair(Some(facts)) if is_superseded(facts));
    match (gap, policy) {
        (gap, Policy::RejectUnlessSuperseded) if is_superseded => Ok(gap),
        (Some(gap), Policy::Reject | Policy::RejectUnlessSuperseded) => {
            Err(format!("{gap}. To accept that, add --allow-partial"))
        }
        (Some(gap), Policy::ProtectBackups) => Err(format!(
            "{gap}. No backup was added or deleted. To save what there is, name a file and \
             replace --keep with --allow-partial"
        )),
        (gap, _) => Ok(gap),
    }
}

fn absent_groups(absent: &GroupSet, chosen: Option<u64>) -> Option<String> {
    let is_chosen = |it: &Group| chosen.is_none_or(|n| n == u64::from(it.database().number()));
    let (pinned, spread): (Vec<Group>, _) =
        absent.iter().filter(is_chosen).partition(|one| one.is_pinned());
    let pinned: Vec<Database> = pinned.into_iter().map(Group::database).collect();
    let mut missing = Vec::new();
    if !spread.is_empty() {
        missing.push(format!("{} of the {GROUPS} groups of database 0", spread.len()));
    }
    if !pinned.is_empty() {
        missing.push(name_databases(&pinned));
    }
    (!missing.is_empty()).then(|| {
        format!(
            "this backup has only part of a cluster's data: its node did not store {}; their keys \
             are in the backups of other nodes",
            missing.join(" or ")
        )
    })
}

fn is_superseded(facts: &StandbyFacts) -> bool {
    facts.role == "superseded"
}

fn unreported_groups(facts: &StandbyFacts) -> u32 {
    let reported = facts.groups.following + facts.groups.not_following();
    u32::from(GROUPS_WITH_PINNED).saturating_sub(reported)
}

/// An active or draining cluster has all writes of its pair.
fn standby_gap(facts: &StandbyFacts) -> Option<String> {
    const SUPERSEDED: &str = "the source is a superseded cluster, which lacks the writes since \
        its standby was promoted; the current data is in the active cluster";
    if is_superseded(facts) {
        return Some(SUPERSEDED.to_owned());
    }
    if facts.role != "standby" {
        return None;
    }
    let groups = facts.groups;
    let mut reasons = Vec::new();
    if let Some(error) = &facts.error {
        reasons.push(format!("its link is down ({})", error.replace(char::is_control, " ")));
    }
    if facts.is_behind() {
        reasons.push(format!("it is {} s behind", facts.lag_ms / 1000));
    }
    for (count, state) in [
        (groups.partial, "with evicted keys"),
        (groups.copying, "still being copied"),
        (groups.full, "out of memory"),
        (groups.diverged, "diverged"),
        (unreported_groups(facts), "not reported"),
    ] {
        if count > 0 {
            reasons.push(format!("{} {state}", plural(count.into(), "group", "groups")));
        }
    }
    if !facts.is_paired {
        reasons = vec!["it is detached".to_owned()];
    }
    (!reasons.is_empty()).then(|| {
        format!(
            "the source is a standby that may lack data: {}; see `crabcache standby status`, or \
             name the active cluster",
            reasons.join(", ")
        )
    })
}

/// Checks a library for these servers. None of them starts from a file with a library that it
/// cannot load, and a running Valkey may crash. Returns a warning if this build skips a check.
pub(super) fn check_library(
    code: &[u8],
    targets: &[Product],
    load: SharedCheck<'_>,
) -> Result<Option<String>, String> {
    const MINIMAL: &[u8] = b"#!lua name=minimal\nredis.register_function('f', function() end)";
    const UNCHECKED: &str = "not checked: whether the target can run the top level of the function \
        libraries, since this build has no scripts";
    let mut warning = None;
    for target in targets {
        if *target == Product::CrabCache {
            load(code, *target)?;
            continue;
        }
        if *target == Product::Valkey && code.contains(&0) {
            return Err("Valkey reads a library only up to its first zero byte; write \\0".into());
        }
        lua_syntax::check(code).map_err(|reason| format!("{reason}; rewrite it in Lua 5.1"))?;
        let Err(reason) = load(code, *target) else { continue };
        // A build without a Lua runtime refuses every library, which says nothing about this one.
        if load(MINIMAL, *target).is_ok() {
            let advice = "move that code into its functions";
            return Err(format!("{target:?} cannot run its top level: {reason}; {advice}"));
        }
        warning = Some(UNCHECKED.to_owned());
    }
    Ok(warning)
}

#[cfg(test)]
mod tests {
    use super::{Evidence, GROUPS_WITH_PINNED, Policy, Recovery, StandbyFacts, check_source};
    use super::{Product, check_library};

    #[test]
    fn build_without_scripts_checks_only_the_syntax_for_other_servers() {
        let check = |code: &str, target| {
            let code = format!("#!lua name=a\n{code}");
            check_library(code.as_bytes(), &[target], &|_, _| Err("no scripts".into()))
        };
        assert!(check("local a = 1", Product::Redis).unwrap().unwrap().contains("not checked"));
        assert!(check("local a = 1 a += 1", Product::Valkey).unwrap_err().contains("Lua 5.1"));
        assert_eq!(check("local a = 1", Product::CrabCache), Err("no scripts".into()));
    }

    #[test]
    fn standby_is_complete_only_while_all_its_groups_follow() {
        type Change = fn(&mut StandbyFacts);
        let mut healthy =
            StandbyFacts { role: "standby".into(), is_paired: true, ..StandbyFacts::default() };
        healthy.groups.following = GROUPS_WITH_PINNED.into();
        let check =
            |facts: &StandbyFacts, policy| check_source(Evidence::Pair(Some(facts)), policy);
        assert_eq!(check(&healthy, Policy::ProtectBackups), Ok(None));
        assert_eq!(Recovery::of(&healthy), None);
        let changes: [(Change, &str, Recovery); 9] = [
            (|it| it.groups.partial = 2, "2 groups with evicted keys", Recovery::Manual),
            (|it| it.groups.copying = 1, "1 group still being copied", Recovery::Soon),
            (|it| it.groups.full = 1, "out of memory", Recovery::Later),
            (|it| it.groups.diverged = 1, "diverged", Recovery::Manual),
            (|it| it.groups.following -= 3, "3 groups not reported", Recovery::Soon),
            (|it| it.error = Some("refused".into()), "link is down (refused)", Recovery::Later),
            (|it| it.lag_ms = 60_000, "60 s behind", Recovery::Later),
            (|it| it.is_paired = false, "detached", Recovery::Manual),
            (|it| it.role = "superseded".into(), "superseded", Recovery::Manual),
        ];
        for (change, reason, recovery) in changes {
            let mut facts = healthy.clone();
            change(&mut facts);
            assert_eq!(Recovery::of(&facts), Some(recovery), "{reason}");
            let backup = check(&facts, Policy::RejectUnlessSuperseded);
            assert_eq!(backup.is_ok(), reason == "superseded");
            for policy in [Policy::Reject, Policy::ProtectBackups] {
                assert!(check(&facts, policy).unwrap_err().contains(reason), "{reason}");
            }
            assert!(check(&facts, Policy::Accept).unwrap().unwrap().contains(reason));
            for role in ["active", "draining"] {
                facts.role = role.into();
                assert_eq!(check(&facts, Policy::Reject), Ok(None));
            }
        }
    }
}
