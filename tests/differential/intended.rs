//! The differences from Redis that are intended. `docs/reference/compatibility.md` lists each of
//! them.

use crate::wire::{Command, Reply};

/// XINFO STREAM lacks the field about XNACK, has no radix tree to describe, and has the six fields
/// about IDMP at its end, and only if the stream uses IDMP.
pub(crate) fn remove_stream_internals(reply: &mut Reply) {
    remove_fields(reply, "radix-tree-keys radix-tree-nodes nacked-count");
    let Reply::List(_, items) = reply else { return };
    let first = Reply::Bulk(b"idmp-duration".to_vec());
    if let Some(at) = items.iter().position(|item| *item == first) {
        let count = 12.min(items.len() - at);
        let values = items[at..at + count].iter().skip(1).step_by(2);
        if values.eq(&[100, 100, 0, 0, 0, 0].map(Reply::Integer)) {
            items.drain(at..at + count);
        } else {
            items[at..].rotate_left(count);
        }
    }
}

/// Removes the fields with these names, which are separated by spaces, from a reply to XINFO.
pub(crate) fn remove_fields(reply: &mut Reply, names: &str) {
    let Reply::List(_, items) = reply else { return };
    let is_named = |item: &Reply| match item {
        Reply::Bulk(name) => names.split_whitespace().any(|it| it.as_bytes() == name),
        _ => false,
    };
    while let Some(at) = items.iter().position(is_named) {
        items.drain(at..at + 2);
    }
    items.iter_mut().for_each(|item| remove_fields(item, names));
}

/// Scores and coordinates may be the same numbers with other digits.
pub(crate) fn align_numbers(command: &Command, ours: &mut Reply, theirs: &Reply) {
    for (ours, theirs) in ours.items_mut().iter_mut().zip(theirs.items()) {
        align_numbers(command, ours, theirs);
    }
    let Some(((a, _), (b, digits))) = number(ours).zip(number(theirs)) else { return };
    let is_same = match command.name() {
        name if name == "GEOPOS" || command.has("WITHCOORD") => {
            format!("{a:.17}") == format!("{b:.17}")
        }
        "ZSCAN" => a == b,
        name if name.starts_with('Z') || name.starts_with("BZ") => {
            let is_integer = a.fract() == 0.0 && a.abs() < 1e18;
            a == b && (a == 0.0 || digits >= 16 && !is_integer)
        }
        _ => false,
    };
    if is_same && std::mem::discriminant(ours) == std::mem::discriminant(theirs) {
        *ours = theirs.clone();
    }
}

/// The value of a double, or of a string that is a number, and how many digits it has.
fn number(reply: &Reply) -> Option<(f64, usize)> {
    let text = match reply {
        Reply::Bulk(bytes) => str::from_utf8(bytes).ok()?,
        Reply::Line(line) => line.strip_prefix(',')?,
        _ => return None,
    };
    Some((text.parse().ok()?, text.bytes().filter(u8::is_ascii_digit).count()))
}

/// Arguments are checked before keys, and a syntax error may be worded differently.
pub(crate) fn is_refused_differently(command: &Command, ours: &Reply, theirs: &Reply) -> bool {
    const ABOUT_KEYS: [&str; 4] = [
        "WRONGTYPE",
        "BUSYKEY",
        "ERR could not decode requested",
        "ERR The specified keys must contain",
    ];
    let is_about_key = |text: &str| ABOUT_KEYS.iter().any(|start| text.starts_with(start));
    if !ours.error().is_some_and(|text| text.starts_with("ERR ") && !is_about_key(text)) {
        return false;
    }
    // Where the key is missing, Redis skips the IDs of a deletion and the radius of a search.
    let is_deletion = matches!(command.name(), "XDELEX" | "XACKDEL") && command.is_damaged;
    let is_search = command.name().starts_with("GEORADIUSBYMEMBER")
        && (command.is_damaged || command.has("-1"));
    match theirs {
        Reply::Error(text) => {
            is_about_key(text) || (command.is_damaged || is_search) && text.starts_with("ERR ")
        }
        Reply::List(_, items) if is_deletion => items.iter().all(|i| *i == Reply::Integer(-1)),
        Reply::List(_, items) => is_search && items.is_empty(),
        _ => false,
    }
}

/// WATCH also notices XSETID and changes to consumer groups. `commands` end with the one that
/// the replies belong to.
pub(crate) fn is_aborted_by_group(commands: &[Command], ours: &Reply, theirs: &Reply) -> bool {
    const ON_GROUPS: [&str; 8] =
        ["XGROUP", "XREADGROUP", "XACK", "XACKDEL", "XDELEX", "XCLAIM", "XAUTOCLAIM", "XSETID"];
    let mut since_watch = commands.iter().rev().take_while(|command| command.name() != "WATCH");
    commands.last().is_some_and(|command| command.name() == "EXEC")
        && matches!((ours, theirs), (Reply::Line(_), Reply::List(..)))
        && since_watch.any(|command| ON_GROUPS.contains(&command.name()))
}
