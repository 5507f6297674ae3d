//! Removes from a pair of replies what Redis leaves unspecified: the order of unordered replies,
//! random picks, and the reading of the clock.

use crate::wire::{Command, Reply};

/// How far apart the two servers may execute a command. TTLs in the grammar differ by more.
const CLOCK_SLACK_SECONDS: u64 = 400;
const CLOCK_SLACK_MS: u64 = CLOCK_SLACK_SECONDS * 1000;
/// The absolute expiry times of the grammar start here, in seconds. They are compared exactly.
const FIXED_TIMES_START: i64 = 4_102_444_000;
/// The count with which the grammar picks every element.
const ALL: &str = "100000";

/// Makes the replies equal if they differ only in unspecified ways.
pub(crate) fn normalise(command: &Command, ours: &mut Reply, theirs: &mut Reply) {
    for reply in [&mut *ours, &mut *theirs] {
        normalise_order(command, reply);
    }
    match command.name() {
        // Redis may return an element more than once.
        "SCAN" | "SSCAN" | "HSCAN" | "ZSCAN" => {
            if let [_, Reply::List(_, items)] = theirs.items_mut() {
                let mut entries: Vec<&[Reply]> = items.chunks(scan_width(command)).collect();
                entries.dedup();
                *items = entries.concat();
            }
        }
        "TTL" | "HTTL" => align(ours, theirs, CLOCK_SLACK_SECONDS, 1..i64::MAX),
        "PTTL" | "HPTTL" => align(ours, theirs, CLOCK_SLACK_MS, 1..i64::MAX),
        "EXPIRETIME" | "HEXPIRETIME" => {
            align(ours, theirs, CLOCK_SLACK_SECONDS, 1..FIXED_TIMES_START);
        }
        "PEXPIRETIME" | "HPEXPIRETIME" => {
            align(ours, theirs, CLOCK_SLACK_MS, 1..FIXED_TIMES_START * 1000);
        }
        "XPENDING" => align_column(ours, theirs, &[2]),
        "XINFO" if command.has("CONSUMERS") => align_column(ours, theirs, &[5, 7]),
        // Delivery times, and when consumers were last seen.
        "XINFO" => align(ours, theirs, CLOCK_SLACK_MS, 1 << 40..1 << 41),
        _ => {}
    }
}

fn normalise_order(command: &Command, reply: &mut Reply) {
    let has_any = |words: &[&str]| words.iter().any(|word| command.has(word));
    match command.name() {
        "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "HKEYS" | "HVALS" | "KEYS" => sort(reply, 1),
        "HGETALL" => sort(reply, 2),
        "SCAN" | "SSCAN" | "HSCAN" | "ZSCAN" => {
            if let [_, page] = reply.items_mut() {
                sort(page, scan_width(command));
            }
        }
        // The encodings differ. Each server restores the payload of the other.
        "DUMP" => keep_shape(reply),
        "SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER" if command.has(ALL) => {
            let is_flat = matches!(reply.items(), [Reply::Bulk(_), ..]);
            sort(reply, if is_flat && has_any(&["WITHVALUES", "WITHSCORES"]) { 2 } else { 1 });
        }
        "SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER" => keep_shape(reply),
        name if (name.starts_with("GEORADIUS") || name == "GEOSEARCH")
            && !has_any(&["ASC", "DESC", "COUNT"]) =>
        {
            sort(reply, 1);
        }
        _ => {}
    }
}

/// How many elements of a scan's reply belong together.
fn scan_width(command: &Command) -> usize {
    if matches!(command.name(), "SCAN" | "SSCAN") || command.has("NOVALUES") { 1 } else { 2 }
}

/// Sorts a list whose entries consist of `width` elements each.
fn sort(reply: &mut Reply, width: usize) {
    if let Reply::List(_, items) = reply {
        let mut entries: Vec<&[Reply]> = items.chunks(width).collect();
        entries.sort();
        *items = entries.concat();
    }
}

/// Erases strings and doubles, and keeps their types and number.
fn keep_shape(reply: &mut Reply) {
    match reply {
        Reply::Bulk(bytes) => bytes.clear(),
        Reply::Line(line) if line.starts_with(',') => line.truncate(1),
        _ => reply.items_mut().iter_mut().for_each(keep_shape),
    }
}

/// Makes integers within `range` equal where they are at most `slack` apart.
fn align(ours: &mut Reply, theirs: &Reply, slack: u64, range: std::ops::Range<i64>) {
    if let (Reply::Integer(ours), Reply::Integer(theirs)) = (&mut *ours, theirs)
        && range.contains(ours)
        && range.contains(theirs)
        && ours.abs_diff(*theirs) <= slack
    {
        *ours = *theirs;
    }
    for (ours, theirs) in ours.items_mut().iter_mut().zip(theirs.items()) {
        align(ours, theirs, slack, range.clone());
    }
}

/// Aligns the idle times in these columns of a list of rows.
fn align_column(ours: &mut Reply, theirs: &Reply, columns: &[usize]) {
    for (ours, theirs) in ours.items_mut().iter_mut().zip(theirs.items()) {
        for &column in columns {
            if let Some((ours, theirs)) =
                ours.items_mut().get_mut(column).zip(theirs.items().get(column))
            {
                align(ours, theirs, CLOCK_SLACK_MS, 0..i64::MAX);
            }
        }
    }
}
