//! Whole files: `REDIS0011` or `VALKEY080`, then marks, keys and values, then a checksum. A reader
//! holds one value at a time.

use crate::input::Input;
use crate::value::Value;
use crate::write::{number_for, put_number, put_string, put_value};
use crate::{Crc64, Error, VERSION_MAX, VERSION_VALKEY, load, module};
use std::io::{self, BufReader, Read, Write};

/// Marks between the keys. What is below them is the type of a value.
const SLOT_OR_ATTACHED: u8 = 243;
const SLOT_SIZES: u8 = 244;
const FUNCTIONS: u8 = 245;
const FUNCTIONS_PREVIEW: u8 = 246;
const OF_MODULE: u8 = 247;
const IDLE: u8 = 248;
const FREQUENCY: u8 = 249;
const REMARK: u8 = 250;
const SIZES: u8 = 251;
const DEADLINE_MS: u8 = 252;
const DEADLINE_S: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;

/// First version that ends with a checksum.
const VERSION_SUMMED: u16 = 5;

/// Memory that remarks, names and code beside the values may take.
const BESIDE_MEMORY_MAX: u64 = 1 << 30;

/// A key with its value, as a file holds it.
#[derive(Debug)]
pub struct Item {
    /// Number of the database.
    pub database: u64,
    /// The key.
    pub key: Vec<u8>,
    /// When it expires, in milliseconds since the Unix epoch. It may have passed.
    pub deadline_ms: Option<u64>,
    /// Seconds since its last use, where the server evicted by that.
    pub idle_s: Option<u64>,
    /// Logarithmic counter of its uses, where the server evicted by that.
    pub frequency: Option<u8>,
    /// The value, or why it cannot be used: it belongs to a module, or is an empty collection,
    /// which Redis has written by mistake and skips, too.
    pub value: Result<Value, Error>,
}

/// Reads a file from front to back.
pub struct Reader<R> {
    input: Input<BufReader<R>>,
    version: u16,
    memory_max: u64,
    database: u64,
    functions: u64,
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Begins a file. No value may take more than `memory_max` bytes, about 48 for each element
    /// included.
    pub fn new(read: R, memory_max: u64) -> Result<Reader<R>, Error> {
        const BAD: Error = Error::Data("this is no RDB file");
        let mut input = Input::new(BufReader::new(read), memory_max);
        let head: [u8; 9] = input.array()?;
        let valkey = head.starts_with(b"VALKEY");
        if !valkey && !head.starts_with(b"REDIS") {
            return Err(BAD);
        }
        let digits = std::str::from_utf8(&head[if valkey { 6 } else { 5 }..]).map_err(|_| BAD)?;
        let version = digits.parse().map_err(|_| BAD)?;
        let fits = (version >= VERSION_VALKEY) == valkey && version <= VERSION_MAX;
        if version == 0 || !fits {
            return Err(Error::Version(version));
        }
        let (database, functions, ended) = (0, 0, false);
        Ok(Reader { input, version, memory_max, database, functions, ended })
    }

    /// Version of the format.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Libraries of functions passed over so far.
    pub fn functions(&self) -> u64 {
        self.functions
    }

    /// Reads the next key with its value; none at the end of the file, whose checksum then matched.
    /// After an error the rest of the file cannot be read.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        if self.ended {
            return Ok(None);
        }
        let (mut deadline_ms, mut idle_s, mut frequency) = (None, None, None);
        loop {
            self.input.allow(BESIDE_MEMORY_MAX);
            match self.input.byte()? {
                DEADLINE_MS => deadline_ms = Some(self.input.time_ms()?),
                DEADLINE_S => {
                    let seconds = i32::from_le_bytes(self.input.array()?);
                    deadline_ms = Some(u64::try_from(seconds).unwrap_or(0) * 1000);
                }
                IDLE => idle_s = Some(self.input.number()?),
                FREQUENCY => frequency = Some(self.input.byte()?),
                DATABASE => self.database = self.input.number()?,
                END => return self.end().map(|()| None),
                mark @ SLOT_OR_ATTACHED.. => self.skip(mark)?,
                number => {
                    let key = self.input.string()?;
                    let (database, value) = (self.database, self.value(number)?);
                    return Ok(Some(Item { database, key, deadline_ms, idle_s, frequency, value }));
                }
            }
        }
    }

    fn value(&mut self, number: u8) -> Result<Result<Value, Error>, Error> {
        self.input.allow(self.memory_max);
        match load::value(&mut self.input, number, self.version) {
            Ok(value) if value.is_void() => Ok(Err(Error::Data("the collection is empty"))),
            Ok(value) => Ok(Ok(value)),
            Err(Error::Module(name)) => Ok(Err(Error::Module(name))),
            Err(error) => Err(error),
        }
    }

    /// Passes over what no item needs.
    fn skip(&mut self, mark: u8) -> Result<(), Error> {
        let input = &mut self.input;
        match mark {
            SLOT_OR_ATTACHED if self.version < VERSION_VALKEY => module::skip_attached(input)?,
            SLOT_OR_ATTACHED => {
                // The name of a move of slots, and their ranges.
                input.string()?;
                for _ in 0..input.number()? {
                    let (_first, _last) = (input.number()?, input.number()?);
                }
            }
            SLOT_SIZES => drop((input.number()?, input.number()?, input.number()?)),
            FUNCTIONS => {
                input.string()?;
                self.functions += 1;
            }
            FUNCTIONS_PREVIEW => {
                return Err(Error::Data("functions of a release candidate of Redis 7"));
            }
            OF_MODULE => {
                let (_id, _mark, _when) = (input.number()?, input.number()?, input.number()?);
                module::skip(input)?;
            }
            REMARK => drop((input.string()?, input.string()?)),
            SIZES => drop((input.number()?, input.number()?)),
            _ => return Err(Error::Type(mark)),
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        self.ended = true;
        if self.version < VERSION_SUMMED {
            return Ok(());
        }
        let sum = self.input.sum();
        // 0 is written where sums are turned off.
        match u64::from_le_bytes(self.input.array()?) {
            0 => Ok(()),
            written if written == sum => Ok(()),
            _ => Err(Error::Checksum),
        }
    }
}

/// Writes a file for servers that read versions up to a given one.
pub struct Writer<W> {
    write: W,
    sum: Crc64,
    version: u16,
    database: Option<u64>,
}

impl<W: Write> Writer<W> {
    /// Begins a file of this version: see [`crate::dump_for`]. `write` should have a buffer.
    pub fn new(write: W, version: u16) -> io::Result<Writer<W>> {
        let mut file = Writer { write, sum: Crc64::default(), version, database: None };
        let head = match version {
            VERSION_VALKEY.. => format!("VALKEY{version:03}"),
            _ => format!("REDIS{version:04}"),
        };
        file.put(head.as_bytes())?;
        Ok(file)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sum.add(bytes);
        self.write.write_all(bytes)
    }

    /// Adds a key; false if this version has no form for its value.
    pub fn item(
        &mut self,
        database: u64,
        key: &[u8],
        deadline_ms: Option<u64>,
        value: &Value,
    ) -> io::Result<bool> {
        let Some(number) = number_for(value, self.version) else { return Ok(false) };
        let mut out = Vec::new();
        if self.database != Some(database) {
            self.database = Some(database);
            out.push(DATABASE);
            put_number(&mut out, database);
        }
        if let Some(deadline) = deadline_ms {
            out.push(DEADLINE_MS);
            out.extend_from_slice(&deadline.to_le_bytes());
        }
        out.push(number);
        put_string(&mut out, key);
        put_value(&mut out, value, number);
        self.put(&out)?;
        Ok(true)
    }

    /// Writes the end, and returns what was written to.
    pub fn finish(mut self) -> io::Result<W> {
        self.put(&[END])?;
        let sum = self.sum.value();
        self.write.write_all(&sum.to_le_bytes())?;
        self.write.flush()?;
        Ok(self.write)
    }
}
