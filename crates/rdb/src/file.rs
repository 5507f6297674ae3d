//! Whole files: `REDIS0011` or `VALKEY080`, then marks, keys and values, then a checksum. A reader
//! holds one value at a time.

use crate::dump::{checked_body, seal};
use crate::input::Input;
use crate::part::Collector;
use crate::value::Value;
use crate::write::{VERSION_STREAM, number_for, put_number, put_string, put_value};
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

/// Bytes of a function library that are kept, for its name.
const LIBRARY_START_BYTES: usize = 256;

/// A key with its value, as a file holds it.
#[derive(Debug)]
pub struct Item<V = Value> {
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
    /// The value, or why it cannot be used: its type is not supported, or its content is invalid.
    pub value: Result<V, Error>,
}

/// Reads a file from front to back.
pub struct Reader<R> {
    input: Input<BufReader<R>>,
    version: u16,
    memory_max: u64,
    database: u64,
    libraries: Vec<Vec<u8>>,
    library_bytes_max: usize,
    has_search_indexes: bool,
    failed_key: Option<Vec<u8>>,
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Begins a file. No value may take more than `memory_max` bytes, about 48 for each element
    /// included.
    pub fn new(read: R, memory_max: u64) -> Result<Reader<R>, Error> {
        const BAD: Error = Error::Data("this is not an RDB file");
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
        let (database, libraries, failed_key, ended) = (0, Vec::new(), None, false);
        let library_bytes_max = LIBRARY_START_BYTES;
        Ok(Reader {
            input,
            version,
            memory_max,
            database,
            libraries,
            library_bytes_max,
            has_search_indexes: false,
            failed_key,
            ended,
        })
    }

    /// Makes [`Reader::libraries`] return all of each library's code.
    #[must_use]
    pub fn with_libraries(self) -> Reader<R> {
        Reader { library_bytes_max: usize::MAX, ..self }
    }

    /// Version of the format.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Number of function libraries skipped so far.
    pub fn functions(&self) -> u64 {
        self.libraries.len() as u64
    }

    /// The start of each of these libraries' code, such as `#!lua name=first`.
    pub fn libraries(&self) -> &[Vec<u8>] {
        &self.libraries
    }

    /// Whether the data so far has search indexes of RediSearch or valkey-search. Their definitions
    /// are in formats of those modules, and are not decoded.
    pub fn has_search_indexes(&self) -> bool {
        self.has_search_indexes
    }

    /// The key whose value could not be read, after an error.
    pub fn failed_key(&self) -> Option<&[u8]> {
        self.failed_key.as_deref()
    }

    /// What follows the last item: in an append-only file, commands.
    pub fn into_rest(self) -> BufReader<R> {
        self.input.into_inner()
    }

    /// Reads the next key with its value; none at the end of the file, whose checksum then matched.
    /// After an error the rest of the file cannot be read.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        let (version, mut collector) = (self.version, Collector::new(self.memory_max));
        self.next_with(|input, number| {
            let read = load::value(input, number, version, &mut |part| collector.add(part))?;
            Ok(read.and_then(|()| collector.finish()))
        })
    }

    /// Like [`Reader::next_item`], with the value as a payload for RESTORE. That takes only as much
    /// memory as the value takes in the file, and is not checked for duplicate elements.
    pub fn next_payload(&mut self) -> Result<Option<Item<Vec<u8>>>, Error> {
        let version = self.version;
        self.next_with(|input, number| {
            input.start_recording(number);
            let read = load::value(input, number, version, &mut |_| Ok(()));
            let body = input.end_recording();
            Ok(read?.map(|()| seal(body, version)))
        })
    }

    fn next_with<V>(
        &mut self,
        read: impl FnOnce(&mut Input<BufReader<R>>, u8) -> Result<Result<V, Error>, Error>,
    ) -> Result<Option<Item<V>>, Error> {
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
                    self.input.allow(self.memory_max);
                    let value = read(&mut self.input, number)
                        .inspect_err(|_| self.failed_key = Some(key.clone()))?;
                    let database = self.database;
                    return Ok(Some(Item { database, key, deadline_ms, idle_s, frequency, value }));
                }
            }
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
                let code = input.string()?;
                self.libraries.push(code[..code.len().min(self.library_bytes_max)].to_vec());
            }
            FUNCTIONS_PREVIEW => {
                return Err(Error::Data(
                    "functions from a Redis 7.0 release candidate are not supported",
                ));
            }
            OF_MODULE => {
                let (id, _mark, _when) = (input.number()?, input.number()?, input.number()?);
                self.has_search_indexes |= module::skip_auxiliary(id, input)?;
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
        let mut out = self.head(database, key, deadline_ms, number);
        put_value(&mut out, value, number);
        self.put(&out)?;
        Ok(true)
    }

    /// Adds a key whose value is a payload of DUMP, without decoding it. False if the payload is
    /// damaged, or of a version whose values this file may not be able to hold.
    pub fn payload(
        &mut self,
        database: u64,
        key: &[u8],
        deadline_ms: Option<u64>,
        payload: &[u8],
    ) -> io::Result<bool> {
        let Ok(([number @ ..SLOT_OR_ATTACHED, value @ ..], version)) = checked_body(payload) else {
            return Ok(false);
        };
        // After this version, Redis and Valkey give different meanings to the same types.
        if version > self.version.min(VERSION_STREAM) && version != self.version {
            return Ok(false);
        }
        let head = self.head(database, key, deadline_ms, *number);
        self.put(&head)?;
        self.put(value)?;
        Ok(true)
    }

    /// Adds the source of a function library, which needs version 10 or later.
    pub fn library(&mut self, source: &[u8]) -> io::Result<()> {
        let mut out = vec![FUNCTIONS];
        put_string(&mut out, source);
        self.put(&out)
    }

    /// What precedes a value of type `number`.
    fn head(&mut self, database: u64, key: &[u8], deadline_ms: Option<u64>, number: u8) -> Vec<u8> {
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
        out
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
