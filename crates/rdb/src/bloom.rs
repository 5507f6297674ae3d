//! Bloom filters, in the layout that DUMP returns with RedisBloom 2.8.

use crate::Error;
use crate::input::Input;
use crate::module::{self, DOUBLE, END, STRING, UNSIGNED};
use crate::write::{put_number, put_string};
use std::io::Read;

/// The id of `MBbloom--` in version 4.
pub(crate) const ID: u64 = 0x3016_e5a2_89be_f804;
/// The options of a filter that grows, and of one that does not. With any others, we would not
/// know which bits belong to an item.
const SCALING: u64 = 5;
const NONSCALING: u64 = 13;
/// The expansion that is written for a filter that does not grow.
const UNUSED_EXPANSION: u64 = 2;

const UNKNOWN: Error = Error::Data("a Bloom filter is corrupt or has an unknown layout");

/// A scalable Bloom filter. The ranges of its numbers are not checked here.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bloom {
    /// The factor between the capacities of successive layers; 0 if the filter does not grow.
    pub expansion: u64,
    /// Its layers, oldest first.
    pub layers: Vec<BloomLayer>,
}

/// A Bloom filter of fixed size.
#[derive(Clone, Debug, PartialEq)]
pub struct BloomLayer {
    /// The number of items for which it was sized.
    pub capacity: u64,
    /// Its rate of false positives when it is full.
    pub error_rate: f64,
    /// The number of bits that an item sets.
    pub hashes: u64,
    /// The number of items that were added.
    pub items: u64,
    /// Its bits, beginning with the lowest bit of the first byte.
    pub bits: Vec<u8>,
}

impl BloomLayer {
    /// The bits per item that an error rate needs.
    pub fn bits_per_item(error_rate: f64) -> f64 {
        // The square of ln 2. With 15 digits, the results equal those in RedisBloom's payloads.
        -error_rate.ln() / 0.480_453_013_918_201
    }
}

/// Reads a filter, which follows its id. One of another layout is skipped and noted as a defect.
pub(crate) fn read<R: Read>(input: &mut Input<R>) -> Result<Option<Bloom>, Error> {
    let mut fields = Fields { next: input.number()?, input };
    match fields.filter() {
        Ok(filter) if fields.next == END => Ok(Some(filter)),
        Err(Stop::Unreadable(error)) => Err(error),
        Ok(_) | Err(Stop::UnknownLayout) => {
            fields.input.note_defect(UNKNOWN);
            module::skip_from(fields.next, fields.input).map(|()| None)
        }
    }
}

enum Stop {
    UnknownLayout,
    Unreadable(Error),
}

/// The fields of a module's value. The mark before the next one has been read.
struct Fields<'a, R> {
    input: &'a mut Input<R>,
    next: u64,
}

impl<R: Read> Fields<'_, R> {
    fn take<T>(
        &mut self,
        mark: u64,
        read: fn(&mut Input<R>) -> Result<T, Error>,
    ) -> Result<T, Stop> {
        if self.next != mark {
            return Err(Stop::UnknownLayout);
        }
        let value = read(self.input).map_err(Stop::Unreadable)?;
        self.next = self.input.number().map_err(Stop::Unreadable)?;
        Ok(value)
    }

    fn number(&mut self) -> Result<u64, Stop> {
        self.take(UNSIGNED, Input::number)
    }

    fn double(&mut self) -> Result<f64, Stop> {
        self.take(DOUBLE, Input::array).map(f64::from_le_bytes)
    }

    fn filter(&mut self) -> Result<Bloom, Stop> {
        let (_items, layers) = (self.number()?, self.number()?);
        let expansion = match (self.number()?, self.number()?) {
            (SCALING, expansion) => expansion,
            (NONSCALING, _) => 0,
            _ => return Err(Stop::UnknownLayout),
        };
        let layers = (0..layers).map(|_| self.layer()).collect::<Result<_, _>>()?;
        Ok(Bloom { expansion, layers })
    }

    fn layer(&mut self) -> Result<BloomLayer, Stop> {
        let (capacity, error_rate, hashes) = (self.number()?, self.double()?, self.number()?);
        let (_bits_per_item, len, zero) = (self.double()?, self.number()?, self.number()?);
        let (bits, items) = (self.take(STRING, Input::string)?, self.number()?);
        if zero != 0 || len != 8 * bits.len() as u64 || error_rate.is_nan() {
            return Err(Stop::UnknownLayout);
        }
        Ok(BloomLayer { capacity, error_rate, hashes, items, bits })
    }
}

/// Writes a filter with its id.
pub(crate) fn put(out: &mut Vec<u8>, Bloom { expansion, layers }: &Bloom) {
    let items = layers.iter().map(|layer| layer.items).fold(0, u64::saturating_add);
    let (options, expansion) =
        if *expansion == 0 { (NONSCALING, UNUSED_EXPANSION) } else { (SCALING, *expansion) };
    put_number(out, ID);
    put_numbers(out, &[items, layers.len() as u64, options, expansion]);
    for layer in layers {
        put_numbers(out, &[layer.capacity]);
        put_double(out, layer.error_rate);
        put_numbers(out, &[layer.hashes]);
        put_double(out, BloomLayer::bits_per_item(layer.error_rate));
        put_numbers(out, &[8 * layer.bits.len() as u64, 0]);
        put_number(out, STRING);
        put_string(out, &layer.bits);
        put_numbers(out, &[layer.items]);
    }
    put_number(out, END);
}

fn put_numbers(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        put_number(out, UNSIGNED);
        put_number(out, *number);
    }
}

fn put_double(out: &mut Vec<u8>, number: f64) {
    put_number(out, DOUBLE);
    out.extend_from_slice(&number.to_le_bytes());
}
