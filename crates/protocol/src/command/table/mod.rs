//! Assembles the command table at compile time: numbers all rows, finds subcommands and hashes
//! names. Key specifications, tips and texts follow the command descriptions of Redis 7.2
//! (BSD-3-Clause).

pub(in crate::command) mod lookup;

mod acl;
mod admin;
mod bits;
mod bloom;
mod client;
mod cluster;
mod commands;
mod conditional;
mod connection;
mod crabcache;
mod geo;
mod groups;
mod hashes;
mod hotkeys;
mod json;
mod keys;
mod lists;
mod migrate;
mod probes;
mod pubsub;
mod scripting;
mod search;
mod server;
mod sets;
mod sketches;
mod sorted;
mod sorted_several;
mod sorting;
mod space;
mod standby;
mod streams;
mod strings;
mod transactions;
mod ttl;
mod waiting;

use super::spec::{CommandId, Spec};
use lookup::{Slot, Words};

const ROWS: &[&[Spec]] = &[
    strings::ROWS,
    keys::ROWS,
    space::ROWS,
    ttl::ROWS,
    bits::ROWS,
    geo::ROWS,
    sketches::ROWS,
    sorting::ROWS,
    waiting::ROWS,
    conditional::ROWS,
    hashes::ROWS,
    lists::ROWS,
    sets::ROWS,
    sorted::ROWS,
    sorted_several::ROWS,
    streams::ROWS,
    groups::ROWS,
    connection::ROWS,
    transactions::ROWS,
    client::ROWS,
    pubsub::ROWS,
    commands::ROWS,
    cluster::ROWS,
    crabcache::ROWS,
    server::ROWS,
    admin::ROWS,
    acl::ROWS,
    probes::ROWS,
    scripting::ROWS,
    migrate::ROWS,
    hotkeys::ROWS,
    standby::ROWS,
    bloom::ROWS,
    json::ROWS,
    search::ROWS,
];

/// Size of the hash table of names: several times the number of commands.
const HASH_SLOTS: usize = 1024;
const _: () = assert!(HASH_SLOTS.is_power_of_two() && COMMANDS < HASH_SLOTS / 2);

/// Number of rows.
pub(super) const COMMANDS: usize = count();
/// All rows; the ID of each is its index.
pub(super) static TABLE: [Spec; COMMANDS] = assemble();
/// The names of all rows, for constants.
pub(super) const NAMES: [&str; COMMANDS] = names();
/// Hash table from names to rows, with open addressing and linear probing.
pub(super) static SLOTS: [Slot; HASH_SLOTS] = slots();

const fn count() -> usize {
    let (mut rows, mut i) = (0, 0);
    while i < ROWS.len() {
        rows += ROWS[i].len();
        i += 1;
    }
    rows
}

const fn assemble() -> [Spec; COMMANDS] {
    let mut table = [ROWS[0][0]; COMMANDS];
    let (mut row, mut command, mut i) = (0, 0, 0);
    while i < ROWS.len() {
        let mut j = 0;
        while j < ROWS[i].len() {
            table[row] = ROWS[i][j];
            table[row].id = CommandId(row as u16);
            if is_command(table[row].name) {
                command = row;
                table[row].subcommands = (row as u16 + 1, 0);
            } else {
                table[command].subcommands.1 += 1;
            }
            row += 1;
            j += 1;
        }
        i += 1;
    }
    table
}

const fn names() -> [&'static str; COMMANDS] {
    let mut names = [""; COMMANDS];
    let mut row = 0;
    while row < COMMANDS {
        names[row] = TABLE[row].name;
        row += 1;
    }
    names
}

const fn slots() -> [Slot; HASH_SLOTS] {
    let mut slots = [Slot::FREE; HASH_SLOTS];
    let mut row = 0;
    while row < COMMANDS {
        if is_command(NAMES[row]) {
            let words = Words::of(NAMES[row].as_bytes());
            let mut at = words.home(slots.len());
            while !slots[at].is_free() {
                at = (at + 1) % slots.len();
            }
            let is_exact = lookup::is_plain(NAMES[row].as_bytes());
            slots[at] = Slot { words, row: row as u16, is_exact };
        }
        row += 1;
    }
    slots
}

const fn is_command(name: &str) -> bool {
    let (name, mut i) = (name.as_bytes(), 0);
    while i < name.len() {
        if name[i] == b'|' {
            return false;
        }
        i += 1;
    }
    true
}
