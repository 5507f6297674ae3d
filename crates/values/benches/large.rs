//! Bytes per element and time per operation of large collections:
//! `cargo bench -p crabcache-values`.

use std::hint::black_box;
use std::time::Instant;

use values::{Edit, Edits, Field, Kind, Large, Packed, decode, score_bytes};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ELEMENTS: u64 = 1_000_000;
const READS: u64 = 1_000_000;

/// A permutation of all numbers, which look random.
fn mix(i: u64) -> u64 {
    let mut n = i.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    n = (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ n >> 31
}

/// 16 bytes.
fn name(i: u64) -> [u8; 16] {
    let mut name = *b"0000000000000000";
    let mut n = mix(i);
    for digit in &mut name {
        *digit = b"0123456789abcdef"[(n & 15) as usize];
        n >>= 4;
    }
    name
}

/// Edits that put the elements from `from` to `to`.
fn puts(kind: Kind, from: u64, to: u64, score: impl Fn(u64) -> f64) -> Edits {
    let mut edits = Edits::new();
    for i in from..to {
        let name = name(i);
        match kind {
            Kind::Hash => edits.field(&Field { name: &name[..8], value: &name, deadline: None }),
            Kind::Sorted => edits.score(&name, score(i)),
            Kind::List | Kind::Set | Kind::Stream | Kind::Json | Kind::Bloom => edits.add(&name),
        }
    }
    edits
}

fn resident() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    pages.split(' ').nth(1).and_then(|n| n.parse::<usize>().ok()).unwrap_or(0) * 4096
}

#[expect(clippy::disallowed_methods, reason = "a benchmark measures time")]
fn timed(count: u64, work: impl FnOnce()) -> f64 {
    let begin = Instant::now();
    work();
    begin.elapsed().as_nanos() as f64 / count as f64
}

fn measure(label: &str, kind: Kind, score: fn(u64) -> f64) {
    let before = resident();
    let mut large = Large::new(Packed::new(kind), kind, 1);
    let mut put = 0.0;
    for from in (0..ELEMENTS).step_by(1000) {
        let edits = puts(kind, from, from + 1000, score);
        put += timed(ELEMENTS, || {
            let mut bytes = edits.bytes();
            while let Ok(Some(edit)) = decode(kind, &mut bytes) {
                large.apply(&edit);
            }
        });
    }
    let len = large.view().len();
    let (counted, resident) = (large.bytes() / len, resident().saturating_sub(before) / len);
    println!("{label:24} {counted:4} bytes counted, {resident:4} resident, put {put:5.0} ns");
    reads(&large);
    let change = timed(1000, || {
        for i in 0..1000 {
            let mut copy = large.clone();
            copy.apply(&Edit::Put(&score_bytes(i as f64)));
            black_box(copy);
        }
    });
    println!("{:24} clone, change and drop {change:.0} ns", "");
}

fn reads(large: &Large) {
    let (kind, view) = (large.kind(), large.view());
    let len = view.len() as u64;
    let place = |i| (mix(i) % len) as usize;
    let get = timed(READS, || (0..READS).for_each(|i| _ = black_box(view.get(place(i)))));
    let all = timed(len, || view.iter().for_each(|element| _ = black_box(element)));
    print!("{:24} get {get:.0} ns, iterate {all:.1} ns", "");
    if kind != Kind::List {
        let names: Vec<_> = (0..READS).map(|i| name(mix(i) % len)).collect();
        let name = |i: usize| if kind == Kind::Hash { &names[i][..8] } else { &names[i][..] };
        let all = 0..names.len();
        let find = timed(READS, || all.clone().for_each(|i| _ = black_box(view.find(name(i)))));
        let rank = timed(READS, || all.clone().for_each(|i| _ = black_box(view.place_of(name(i)))));
        print!(", find {find:.0} ns, place_of {rank:.0} ns");
    }
    println!();
}

fn main() {
    measure("list", Kind::List, |_| 0.0);
    measure("set", Kind::Set, |_| 0.0);
    measure("hash (8 + 16)", Kind::Hash, |_| 0.0);
    measure("sorted set", Kind::Sorted, |i| (mix(i + 1) % 1_000_000) as f64);
    measure("sorted set, one score", Kind::Sorted, |_| 0.0);
}
