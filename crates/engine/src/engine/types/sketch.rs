//! HyperLogLogs in Redis's bytes: 16384 registers of 6 bits, or runs of equal ones while there are
//! few. The cached count in their header is always marked as stale, so that PFCOUNT writes nothing.
//! Pure.

use super::registers::{self, PACKED_BYTES, REGISTERS};
use std::collections::BTreeMap;

/// Bits of the hash that choose the register.
const INDEX_BITS: u32 = REGISTERS.ilog2();
const REGISTER_BITS: usize = 6;
const HEAD_BYTES: usize = 16;
const DENSE_BYTES: usize = HEAD_BYTES + PACKED_BYTES;
/// Longest form with runs, as `hll-sparse-max-bytes` is in Redis.
const SPARSE_BYTES_MAX: usize = 3000;
/// The bit in the header's last byte that marks the cached count as stale.
const STALE: u8 = 0x80;
const MAGIC: &[u8; 4] = b"HYLL";
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// Largest register that a run can have, and its longest run.
const RUN_VALUE_MAX: u8 = 32;
const RUN_LEN_MAX: usize = 4;
const ZEROS_MAX: usize = 64;

/// Why a string is no HyperLogLog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Invalid {
    /// It has another header.
    Kind,
    /// What follows the header is damaged.
    Data,
}

/// The registers of a HyperLogLog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sketch {
    registers: Box<[u8; REGISTERS]>,
    /// Whether it had outgrown the form with runs.
    is_dense: bool,
}

impl Default for Sketch {
    fn default() -> Sketch {
        Sketch { registers: Box::new([0; REGISTERS]), is_dense: false }
    }
}

/// Checks the header.
pub(super) fn check(bytes: &[u8]) -> Result<(), Invalid> {
    let is_known = bytes.len() >= HEAD_BYTES && bytes.starts_with(MAGIC);
    match bytes.get(4) {
        Some(&DENSE) if is_known && bytes.len() == DENSE_BYTES => Ok(()),
        Some(&SPARSE) if is_known => Ok(()),
        _ => Err(Invalid::Kind),
    }
}

/// Whether one with a checked header has all its registers instead of runs.
pub(super) fn is_dense(bytes: &[u8]) -> bool {
    bytes[4] == DENSE
}

/// The register of an element, and the least value that it has with this element.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur(element, SEED);
    // The bit behind the last one ends the search.
    let zeros = ((hash >> INDEX_BITS) | 1 << (64 - INDEX_BITS)).trailing_zeros() as u8 + 1;
    (hash as usize & (REGISTERS - 1), zeros)
}

/// The bytes that elements change in a dense one, by their offsets.
pub(super) fn add_dense<'e>(
    bytes: &[u8],
    elements: impl Iterator<Item = &'e [u8]>,
) -> BTreeMap<usize, u8> {
    let mut changed = BTreeMap::new();
    for (index, value) in elements.map(register_of) {
        let (at, shift) = (HEAD_BYTES + index * REGISTER_BITS / 8, index * REGISTER_BITS % 8);
        let byte = |at| changed.get(&at).or(bytes.get(at)).copied().unwrap_or(0);
        let old = u16::from_le_bytes([byte(at), byte(at + 1)]);
        if u16::from(value) > old >> shift & 0x3f {
            let new = old & !(0x3f << shift) | u16::from(value) << shift;
            changed.extend((at..DENSE_BYTES).zip(new.to_le_bytes()));
            changed.insert(HEAD_BYTES - 1, bytes[HEAD_BYTES - 1] | STALE);
        }
    }
    changed
}

/// Adds an element to a sparse one by dividing its run, and returns whether a register changed.
/// `None` without a change if that needs all registers, or if the runs are damaged.
pub(super) fn add_sparse(bytes: &mut Vec<u8>, element: &[u8]) -> Option<bool> {
    /// Most bytes of the three runs that replace one.
    const DIVIDED_BYTES_MAX: usize = 5;
    let (index, value) = register_of(element);
    let (mut rest, mut start, mut previous) = (&bytes[HEAD_BYTES..], 0, 0);
    let (from, len, old) = loop {
        let from = bytes.len() - rest.len();
        let (len, old) = take_run(&mut rest)?;
        if index < start + len {
            break (from, len, old);
        }
        (start, previous) = (start + len, old);
    };
    if value <= old {
        return Some(false);
    }
    let (to, before, behind) = (bytes.len() - rest.len(), index - start, start + len - index - 1);
    let joins = before == 0 && previous == value
        || behind == 0 && take_run(&mut rest).is_some_and(|(_, next)| next == value);
    if joins || bytes.len() + DIVIDED_BYTES_MAX > SPARSE_BYTES_MAX + HEAD_BYTES {
        return None;
    }
    let mut runs = Vec::with_capacity(DIVIDED_BYTES_MAX);
    for (len, value) in [(before, old), (1, value), (behind, old)] {
        if len > 0 {
            put_run(&mut runs, len, value)?;
        }
    }
    bytes.splice(from..to, runs);
    bytes[HEAD_BYTES - 1] |= STALE;
    Some(true)
}

/// Reads the length and value of a run.
#[inline]
fn take_run(bytes: &mut &[u8]) -> Option<(usize, u8)> {
    let first = *bytes.split_off_first()?;
    Some(match first {
        0x00..=0x3f => (usize::from(first) + 1, 0),
        0x40..=0x7f => {
            ((usize::from(first & 0x3f) << 8 | usize::from(*bytes.split_off_first()?)) + 1, 0)
        }
        _ => (usize::from(first & 3) + 1, (first >> 2 & 0x1f) + 1),
    })
}

/// Appends a run of up to `equal` registers, and returns its length; `None` if no run can have
/// this value.
fn put_run(bytes: &mut Vec<u8>, equal: usize, value: u8) -> Option<usize> {
    let len = if value == 0 { equal } else { equal.min(RUN_LEN_MAX) };
    match value {
        0 if len <= ZEROS_MAX => bytes.push(len as u8 - 1),
        0 => bytes.extend([0x40 | ((len - 1) >> 8) as u8, (len - 1) as u8]),
        1..=RUN_VALUE_MAX => bytes.push(0x80 | (value - 1) << 2 | (len - 1) as u8),
        _ => return None,
    }
    Some(len)
}

impl Sketch {
    /// Reads one, of any form.
    pub(super) fn read(bytes: &[u8]) -> Result<Sketch, Invalid> {
        let mut sketch = Sketch::default();
        sketch.merge(bytes).map(|()| sketch)
    }

    /// Adds an element, and returns whether a register changed.
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let (index, zeros) = register_of(element);
        let register = &mut self.registers[index];
        let is_new = zeros > *register;
        *register = zeros.max(*register);
        is_new
    }

    /// Adds what another one has, given as bytes of any form.
    pub(super) fn merge(&mut self, bytes: &[u8]) -> Result<(), Invalid> {
        check(bytes)?;
        let (registers, mut rest) = (&mut *self.registers, &bytes[HEAD_BYTES..]);
        if is_dense(bytes) {
            self.is_dense = true;
            registers::merge(registers, rest);
            return Ok(());
        }
        let mut at = 0;
        while !rest.is_empty() {
            let (len, value) = take_run(&mut rest).ok_or(Invalid::Data)?;
            let run = registers.get_mut(at..at + len).ok_or(Invalid::Data)?;
            if value > 0 {
                run.iter_mut().for_each(|register| *register = value.max(*register));
            }
            at += len;
        }
        if at == REGISTERS { Ok(()) } else { Err(Invalid::Data) }
    }

    /// Its bytes, as short as Redis would have them.
    pub(super) fn write(&self) -> Vec<u8> {
        let sparse = if self.is_dense { None } else { self.sparse() };
        sparse.unwrap_or_else(|| self.dense())
    }

    fn header(encoding: u8) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&[encoding, 0, 0, 0]);
        // The highest bit marks the cached count as stale.
        bytes.extend_from_slice(&(1u64 << 63).to_le_bytes());
        bytes
    }

    fn dense(&self) -> Vec<u8> {
        let mut bytes = Sketch::header(DENSE);
        bytes.resize(DENSE_BYTES, 0);
        registers::pack(&self.registers, &mut bytes[HEAD_BYTES..]);
        bytes
    }

    fn sparse(&self) -> Option<Vec<u8>> {
        let (mut bytes, mut rest) = (Sketch::header(SPARSE), &self.registers[..]);
        while let Some(&value) = rest.first() {
            let equal = rest.iter().take_while(|other| **other == value).count();
            rest = &rest[put_run(&mut bytes, equal, value)?..];
            if bytes.len() > SPARSE_BYTES_MAX + HEAD_BYTES {
                return None;
            }
        }
        Some(bytes)
    }

    /// The estimated number of different elements (O. Ertl, New cardinality estimation algorithms
    /// for HyperLogLog sketches, 2017).
    pub(super) fn count(&self) -> u64 {
        let (empty, sum) =
            registers::sum_of_powers(&self.registers).unwrap_or_else(|| self.sum_by_histogram());
        let m = REGISTERS as f64;
        let z = sum + m * sigma(f64::from(empty) / m);
        let alpha = 0.5 / std::f64::consts::LN_2;
        (alpha * m * m / z).round() as u64
    }

    /// Like [`registers::sum_of_powers`] for any registers, with the correction for full ones.
    fn sum_by_histogram(&self) -> (u32, f64) {
        const Q: usize = 64 - INDEX_BITS as usize;
        let mut histogram = [0_u32; 64];
        self.registers.iter().for_each(|register| histogram[usize::from(*register)] += 1);
        let m = REGISTERS as f64;
        let mut z = m * tau((m - f64::from(histogram[Q + 1])) / m);
        for count in histogram[1..=Q].iter().rev() {
            z = (z + f64::from(*count)) * 0.5;
        }
        (histogram[0], z)
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut y, mut z) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = z;
        y *= 0.5;
        z -= (1.0 - x).powi(2) * y;
        if before == z {
            return z / 3.0;
        }
    }
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut y, mut z) = (1.0, x);
    loop {
        x *= x;
        let before = z;
        z += x * y;
        y += y;
        if before == z {
            return z;
        }
    }
}

/// The seed of Redis's HyperLogLogs.
const SEED: u64 = 0xadc8_3b19;
pub(super) const MURMUR_MULTIPLIER: u64 = 0xc6a4_a793_5bd1_e995;

/// MurmurHash64A (A. Appleby, public domain).
#[inline]
pub(super) fn murmur(bytes: &[u8], seed: u64) -> u64 {
    const M: u64 = MURMUR_MULTIPLIER;
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(M);
    let (words, tail) = bytes.as_chunks::<8>();
    for word in words {
        let mut k = u64::from_le_bytes(*word).wrapping_mul(M);
        k = (k ^ k >> 47).wrapping_mul(M);
        hash = (hash ^ k).wrapping_mul(M);
    }
    if !tail.is_empty() {
        let mut last = [0; 8];
        last[..tail.len()].copy_from_slice(tail);
        hash = (hash ^ u64::from_le_bytes(last)).wrapping_mul(M);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(M);
    hash ^ hash >> 47
}

#[cfg(test)]
mod tests {
    use super::{DENSE_BYTES, Sketch, add_dense, add_sparse, is_dense};

    #[test]
    fn changing_the_bytes_equals_changing_the_registers() {
        let mut sketch = Sketch::default();
        let (mut bytes, mut rewritten) = (sketch.write(), 0);
        for i in 0..100_000u32 {
            let element = (i - i / 4).to_le_bytes();
            let is_changed = sketch.add(&element);
            if is_dense(&bytes) {
                let changed = add_dense(&bytes, std::iter::once(&element[..]));
                assert_eq!(changed.is_empty(), !is_changed);
                changed.into_iter().for_each(|(at, byte)| bytes[at] = byte);
            } else if let Some(found) = add_sparse(&mut bytes, &element) {
                assert_eq!(found, is_changed);
                assert!(bytes == sketch.write(), "{i}");
            } else {
                bytes = sketch.write();
                rewritten += 1;
            }
        }
        assert!(bytes == sketch.write() && rewritten < 200, "{rewritten}");
    }

    #[test]
    fn counts_are_near() {
        let mut sketch = Sketch::default();
        let mut all = 0u64;
        for goal in [1, 10, 100, 1000, 10_000, 100_000] {
            while all < goal {
                sketch.add(format!("element {all}").as_bytes());
                all += 1;
            }
            let sum = super::registers::sum_of_powers(&sketch.registers);
            assert_eq!(sum, Some(sketch.sum_by_histogram()));
            let error = sketch.count().abs_diff(goal) as f64 / goal as f64;
            assert!(error < 0.03, "{goal}: {}", sketch.count());
            let bytes = sketch.write();
            assert_eq!(
                Sketch::read(&bytes).map(|read| read.registers),
                Ok(sketch.registers.clone())
            );
            assert_eq!(bytes.len() == DENSE_BYTES, goal > 1000, "{goal}: {}", bytes.len());
        }
    }

    #[test]
    fn damaged_ones_are_refused() {
        let mut sketch = Sketch::default();
        for i in 0..50u8 {
            sketch.add(&[i]);
        }
        let bytes = sketch.write();
        for cut in 0..bytes.len() {
            assert!(Sketch::read(&bytes[..cut]).is_err(), "{cut}");
        }
        assert!(Sketch::read(&[&bytes[..], &[0]].concat()).is_err());
    }
}
