//! Sends every command of the table to a full node with the default limit of a container, and
//! checks that its memory stays within that container. `cases` has the inputs.

mod cases;
mod full;

use cases::{BOUNDED, GROUPS, Group};
use crabcache_protocol::command::spec::{self, Spec};
use crabcache_protocol::command::{Arg, Args};
use crabcache_protocol::resp::write_command;
use full::{FullNodes, Setup};
use testkit::{resp, variable};

/// The length of `BIG`. One copy of it is more than a full node has to spare.
const BIG_BYTES: usize = 58_000_000;
/// Errors which show that a case does not test what it was written for.
const MISTAKES: [&str; 6] =
    ["ERR wrong number", "ERR syntax", "ERR unknown", "WRONGTYPE", "NOGROUP", "free buffer memory"];

/// Repeats the parts of a case that are written as `~count~text~`.
fn expand(line: &str) -> String {
    let line = line.replace("LONG", &"x".repeat(20_000));
    let (mut parts, mut text) = (line.split('~'), String::new());
    while let Some(plain) = parts.next() {
        text +=
            &plain.replace("BIG", &"x".repeat(if plain.contains("BIG") { BIG_BYTES } else { 0 }));
        let Some((count, repeated)) = parts.next().zip(parts.next()) else { break };
        let count: usize = count.parse().expect("a count");
        let pieces: Vec<&str> = repeated.split('%').collect();
        match pieces.len() {
            1 => text += &repeated.repeat(count),
            _ => (1..=count).for_each(|i| text += &pieces.join(itoa::Buffer::new().format(i))),
        }
    }
    text
}

/// The commands of a case as RESP.
fn encode(case: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in
        expand(case.trim_start_matches(['!', '+'])).split('\r').filter(|it| !it.is_empty())
    {
        bytes.append(&mut resp(&command.split(' ').collect::<Vec<_>>()));
    }
    bytes
}

/// Creates the data of a group. `PART` stands for the number of each of its parts.
fn encode_data(group: &Group) -> Vec<u8> {
    let (mut bytes, (parts, part)) = (Vec::new(), group.parts);
    let part = String::from_utf8(encode(part)).expect("text");
    (1000..1000 + parts)
        .for_each(|i| bytes.extend_from_slice(part.replace("PART", &i.to_string()).as_bytes()));
    [bytes, encode(group.data)].concat()
}

/// A RESTORE of a string, or of a list of strings, that is 88 times as long as its payload.
fn compressed_restore(elements: Option<usize>, len: usize) -> Vec<u8> {
    let runs = len / 264;
    let packed = [&[0, b'x'][..], &[0xe0, 0xff, 0].repeat(runs)].concat();
    let number = |number: usize| [&[0x80][..], &(number as u32).to_be_bytes()].concat();
    let head = elements.map_or(vec![0], |count| [vec![1], number(count)].concat());
    let string = [vec![0xc3], number(packed.len()), number(1 + 264 * runs), packed].concat();
    let mut payload = [head, string.repeat(elements.unwrap_or(1)), vec![9, 0]].concat();
    payload.extend(rdb::Crc64::of(&payload).to_le_bytes());
    restore(&payload)
}

fn restore(payload: &[u8]) -> Vec<u8> {
    let head = format!("*4\r\n$7\r\nRESTORE\r\n$4\r\nknew\r\n$1\r\n0\r\n${}\r\n", payload.len());
    [head.as_bytes(), payload, b"\r\n"].concat()
}

/// Whether all cases also run on a cluster, which takes too long for the gate.
fn is_thorough() -> bool {
    variable("CRABCACHE_MEMORY_ROUNDS").is_some()
}

fn on_all_setups(name: &str, data: &[u8], check: impl Fn(&mut FullNodes)) {
    let mut failures = Vec::new();
    let cluster = (name == "forwarded" || is_thorough()).then_some(Setup::Cluster);
    for setup in [Setup::Default, Setup::NoEviction].into_iter().chain(cluster) {
        let Some(mut node) = FullNodes::start(name, setup, data) else { return };
        check(&mut node);
        failures.append(&mut node.failures);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn check_groups(name: &str) {
    let groups: Vec<_> = GROUPS.iter().filter(|group| group.test == name).collect();
    assert!(!groups.is_empty());
    for group in groups {
        let requests: Vec<_> = group.cases.iter().map(|case| (case, encode(case))).collect();
        on_all_setups(name, &encode_data(group), |node| {
            for (case, request) in &requests {
                let reply = node.check(case, request);
                if MISTAKES.iter().any(|text| reply.contains(text)) {
                    node.failures.push(format!("invalid: {case}: {reply}"));
                }
            }
        });
    }
}

macro_rules! tests {
    ($($name:ident),*) => {
        const TESTS: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() {
                check_groups(stringify!($name));
            }
        )*
    };
}

tests!(
    strings,
    lists,
    records,
    sets,
    hashes,
    sorted_sets,
    streams,
    documents,
    filters,
    search,
    others,
    forwarded
);

#[cfg(feature = "scripts")]
#[test]
fn scripts() {
    check_groups("scripts");
}

#[test]
fn restored_values() {
    let numbers = || (0..1_500_000).map(|i: u32| i.to_string().into_bytes());
    let cases = [
        ("+restore of a compressed string", compressed_restore(None, 40_000_000)),
        ("restore of a compressed element", compressed_restore(Some(1), 50_000_000)),
        ("+restore of compressed elements", compressed_restore(Some(2500), 20_000)),
        ("restore of more compressed elements", compressed_restore(Some(4500), 20_000)),
        ("restore of a gigabyte", compressed_restore(None, 1 << 30)),
        ("restore of a string", restore(&rdb::dump(&rdb::Value::String(vec![b'x'; BIG_BYTES])))),
        ("+restore of a set", restore(&rdb::dump(&rdb::Value::Set(numbers().collect())))),
    ];
    on_all_setups("restore", &[], |node| {
        for (case, request) in &cases {
            assert!(!node.check(case, request).contains("ERR Bad data"), "{case}");
        }
    });
}

/// Sends each command with one long argument that is not valid UTF-8, at each position in turn.
/// Keys are left out, since their length is limited.
fn check_long_arguments<'a>(name: &str, specs: impl Iterator<Item = &'a Spec>, len: usize) {
    let Some(mut node) = FullNodes::start(name, Setup::Default, &[]) else { return };
    let long = vec![0xff; len];
    for spec in specs {
        let mut words = Vec::from_iter(spec.name.split('|').map(str::as_bytes));
        let (named, arity) = (words.len(), usize::from(spec.arity.unsigned_abs()));
        // A command whose arguments are optional gets one too.
        words.resize(arity.max(named + usize::from(spec.arity < 0)), b"1");
        let blanks = vec![Arg::Span { start: 0, end: 0 }; words.len()];
        let keys = Vec::from_iter(spec.key_positions(Args::new(&[], &blanks)));
        for at in (named..words.len()).filter(|at| !keys.contains(at)) {
            let (mut words, mut request) = (words.clone(), Vec::new());
            words[at] = &long;
            write_command(words.into_iter(), &mut request);
            node.check(&format!("{} {} at {at}", spec.name, full::ONE_LONG_WORD), &request);
        }
    }
    assert!(node.failures.is_empty(), "{}", node.failures.join("\n"));
}

#[test]
fn commands_that_need_no_memory() {
    let spec = |name: &str| spec::lookup_full(name.as_bytes()).expect("a command");
    check_long_arguments("bounded", BOUNDED.split_whitespace().map(spec), BIG_BYTES / 16);
}

#[test]
fn any_argument_may_be_huge() {
    check_long_arguments("huge", spec::all().iter(), BIG_BYTES);
}

fn spec_of(command: &str) -> Option<&'static Spec> {
    let mut words = command.trim_start_matches(['!', '+']).split([' ', '~']).map(str::as_bytes);
    let spec = words.next().and_then(spec::lookup)?;
    Some(words.next().and_then(|word| spec::subcommand(spec, word)).unwrap_or(spec))
}

#[test]
fn every_command_has_a_case() {
    assert!(GROUPS.iter().all(|group| TESTS.contains(&group.test) || group.test == "scripts"));
    let commands = GROUPS.iter().flat_map(|group| group.cases).flat_map(|case| case.split('\r'));
    let mut covered: Vec<_> = commands.filter_map(spec_of).map(|spec| spec.name).collect();
    covered.extend(BOUNDED.split_whitespace().chain(["restore"]));
    let names = spec::all().iter().filter(|it| it.subcommands().is_empty()).map(|it| it.name);
    let missing: Vec<_> = names.filter(|name| !covered.contains(name)).collect();
    assert!(missing.is_empty(), "add a case to cases.rs, or list it in BOUNDED: {missing:?}");
}
