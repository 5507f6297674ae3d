//! Serves `/v1/browse`: a page of the keys that match a pattern, from one primary after another.
//!
//! The cursor is the set of groups that are left, and a position in one of them. It names no node,
//! so it stays valid when groups move or fail over, and any node can continue it.

use super::super::Operator;
use super::access::{invalid, permits};
use super::answer::reply;
use super::listing::{KeysQuery, ListedKey, Listing, Stop};
use super::login::Viewer;
use super::remote::{Absence, Query};
use super::{key, text};
use crate::limits::board::{
    BROWSE_BUSY_TRIES_MAX, BROWSE_KEYS_MAX, BROWSE_PAGE_MS, BROWSE_RETRY_MS,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cluster::database::Database;
use cluster::group_set::GroupSet;
use cluster::slot::Group;
use crabcache_common::clock;
use crabcache_common::vitals::Reply;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The parameters of a request.
pub(super) struct Browse {
    /// `None` for all databases in which the user may run SCAN.
    pub(super) database: Option<u8>,
    pub(super) pattern: String,
    pub(super) cursor: Option<String>,
    pub(super) count: Option<usize>,
}

/// What is left of a search.
#[derive(Debug, PartialEq, Eq)]
struct Cursor {
    groups: GroupSet,
    /// The group that was begun, and where it continues.
    begun: Option<(Group, u32)>,
}

impl Cursor {
    fn encode(&self) -> String {
        let begun = self.begun.map_or(u64::MAX, |(group, position)| {
            u64::from(group.number()) << 32 | u64::from(position)
        });
        let words = self.groups.words().iter().chain([&begun]);
        URL_SAFE_NO_PAD.encode(Vec::from_iter(words.flat_map(|word| word.to_le_bytes())))
    }

    /// Reads a visitor's cursor, and ignores the groups in it that are not allowed.
    fn decode(text: &str, allowed: &GroupSet) -> Option<Cursor> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let words = Vec::from_iter(bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes));
        let (begun, words) = words.split_last()?;
        let groups = GroupSet::from_words(words.try_into().ok()?).intersection(allowed);
        let group = u16::try_from(begun >> 32).ok().and_then(Group::from_number);
        let begun = group.filter(|it| groups.contains(*it)).map(|it| (it, *begun as u32));
        Some(Cursor { groups, begun })
    }

    /// Where the search continues; `None` at its end.
    fn next(&self) -> Option<(Group, u32)> {
        self.begun.or_else(|| Some((self.groups.iter().next()?, 0)))
    }

    /// Removes the first `finished` of these groups, and continues in the next one.
    fn advance(&mut self, groups: &[Group], finished: usize, position: u32) {
        groups.iter().take(finished).for_each(|group| self.groups.remove(*group));
        self.begun = groups.get(finished).map(|group| (*group, position));
    }
}

/// The reply.
#[derive(Default, Serialize)]
struct Page {
    keys: Vec<ListedKey>,
    /// `None` after the last page.
    cursor: Option<String>,
    /// The part of the groups that was searched so far.
    progress: f64,
    /// What this page has skipped.
    missing: Vec<Skipped>,
}

/// Groups that were not searched.
#[derive(Serialize)]
struct Skipped {
    /// Their primary; `None` if they have none.
    node: Option<u64>,
    reason: Absence,
    databases: BTreeSet<u8>,
}

impl Operator {
    /// Returns the next keys that match. There may be none although the search continues.
    pub(super) async fn browse(
        self: &Arc<Operator>,
        viewer: &Viewer,
        request: Browse,
    ) -> Result<Reply, Reply> {
        let all = self.groups_to_browse(viewer, request.database)?;
        let pattern = text::pattern(&request.pattern).map_err(invalid)?;
        let mut cursor = match &request.cursor {
            Some(text) => Cursor::decode(text, &all).ok_or_else(|| invalid("invalid cursor"))?,
            None => Cursor { groups: all.clone(), begun: None },
        };
        let wanted = request.count.unwrap_or(BROWSE_KEYS_MAX).clamp(1, BROWSE_KEYS_MAX);
        let (mut page, mut tries) = (Page::default(), 0);
        let deadline = clock::boot_millis() + BROWSE_PAGE_MS;
        while let Some((first, position)) = cursor.next()
            && page.keys.len() < wanted
            && (tries > 0 || clock::boot_millis() < deadline)
        {
            if tries > 0 {
                tokio::time::sleep(Duration::from_millis(BROWSE_RETRY_MS)).await;
            }
            let (node, groups) = self.groups_with_same_primary(first, &cursor.groups);
            let query = Query::Keys(KeysQuery {
                user: viewer.user.name().into(),
                pattern: pattern.clone(),
                groups: groups.clone(),
                position,
                count: wanted - page.keys.len(),
            });
            let listing = match node {
                Some(node) => self.query_node::<Listing>(node, query).await,
                None => Err(Absence::NoPrimary),
            };
            let absence = match listing {
                Ok(Listing { stop: Some(Stop::CostlyPattern), .. }) => {
                    return Err(invalid("invalid pattern: it takes too long to match"));
                }
                Ok(Listing { keys, finished, position, stop }) => {
                    page.keys.extend(keys);
                    cursor.advance(&groups, finished, position);
                    tries = if stop == Some(Stop::Busy) { tries + 1 } else { 0 };
                    (tries == BROWSE_BUSY_TRIES_MAX).then_some(Absence::Busy)
                }
                Err(absence) => Some(absence),
            };
            if let Some(reason) = absence {
                let left = groups.iter().filter(|group| cursor.groups.contains(**group));
                let databases = left.map(|group| group.database().number()).collect();
                page.missing.push(Skipped { node, reason, databases });
                cursor.advance(&groups, groups.len(), 0);
                tries = 0;
            }
        }
        page.progress = 1.0 - cursor.groups.len() as f64 / all.len() as f64;
        page.cursor = cursor.next().map(|_| cursor.encode());
        Ok(reply(&page))
    }

    /// The groups of the requested databases in which the user may run SCAN, if there are any.
    fn groups_to_browse(&self, viewer: &Viewer, number: Option<u8>) -> Result<GroupSet, Reply> {
        const SCAN: [&str; 2] = ["SCAN", "0"];
        let only = number.map(key::database).transpose()?;
        let requested = Database::all().filter(|it| only.is_none_or(|only| only == *it));
        let all = GroupSet::of_all(requested.filter(|it| permits(&viewer.user, *it, &SCAN)));
        if all.is_empty() {
            self.check_command(viewer, only.unwrap_or(Database::SPREAD), &SCAN)?;
        }
        Ok(all)
    }

    /// A group's primary, and that group followed by the others in the set with the same primary.
    fn groups_with_same_primary(&self, first: Group, set: &GroupSet) -> (Option<u64>, Vec<Group>) {
        let node = self.primary_of_group(first);
        let others = set.iter().filter(|it| *it != first && self.primary_of_group(*it) == node);
        (node, [first].into_iter().chain(others).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::{Cursor, Database, GroupSet};

    #[test]
    fn a_cursor_cannot_reach_other_databases() {
        let all = GroupSet::of_all(Database::all());
        let cursor =
            Cursor { groups: all.clone(), begun: Database::STANDALONE.group().zip(Some(7)) };
        let (text, allowed) = (cursor.encode(), GroupSet::of(Database::SPREAD));
        assert_eq!(Cursor::decode(&text, &all), Some(cursor));
        let limited = Cursor { groups: allowed.clone(), begun: None };
        assert_eq!(Cursor::decode(&text, &allowed), Some(limited));
        assert_eq!(["", "0", &text[12..]].map(|it| Cursor::decode(it, &all)), [None, None, None]);
    }
}
