//! The copying: SCAN finds keys, PTTL and DUMP read them, RESTORE writes them, in pipelines. One
//! value at a time is in memory.

use super::check::{Sample, compare};
use super::decide::{Found, Outcome, Window, found};
use super::source::{self, forwards};
use super::tally::Tally;
use super::{Failed, MigrateOptions};
use crate::cli::backup::pace;
use crate::cli::client::{Client, ClientError, ClientLimits, Reply};
use crate::cli::cluster::wait::{Line, pause};
use crate::clock;
use crate::limits::operators::{
    MIGRATE_FULL_MAX, MIGRATE_PAUSE_MS, MIGRATE_SCAN_KEYS, MIGRATE_TRIES_MAX,
};

/// Copies all keys and compares some of them.
pub(super) fn all(options: &MigrateOptions, tally: &mut Tally) -> Result<(), Failed> {
    let mut sources = source::connect(options)?;
    let mut target = connect_target(options)?;
    if run_id(&mut sources[0])?.is_some_and(|id| run_id(&mut target).is_ok_and(|t| t == Some(id))) {
        return Err(Failed::Usage("the source and the target are the same server".to_owned()));
    }
    let mut total = 0;
    for source in &mut sources {
        total += size(source)?;
    }
    let (began_nanos, line) = (clock::monotonic_nanos(), Line::new(options.quiet));
    let (window, mut sample) = (Window::default(), Sample::default());
    let mut copier = Copier { options, target, tally, window, full: 0, line, total, began_nanos };
    for (number, source) in sources.iter_mut().enumerate() {
        copier.copy(source, &mut |key| sample.offer(number, key, clock::random_u64()))?;
    }
    copier.line.end();
    let Copier { mut target, tally, .. } = copier;
    let mut check = compare(&mut sources, &mut target, &options.prefix, sample)?;
    for source in &mut sources {
        check.sizes.0 += size(source)?;
    }
    check.sizes.1 = size(&mut target)?;
    tally.check = Some(check);
    Ok(())
}

fn connect_target(options: &MigrateOptions) -> Result<Client, Failed> {
    let target = options.target();
    let mut client = Client::connect(&target.address(), ClientLimits::TRANSFER)?;
    let token = target.token().map_err(|error| Failed::Usage(error.to_string()))?;
    if let Some(token) = token {
        client.call(&[b"AUTH", token.expose().as_bytes()])?;
    }
    forwards(&mut client)?;
    Ok(client)
}

/// Keys of a server's database.
fn size(client: &mut Client) -> Result<u64, ClientError> {
    match client.call(&[b"DBSIZE"])? {
        Reply::Integer(size) => Ok(size.unsigned_abs()),
        _ => Err(ClientError::Protocol),
    }
}

/// The unique ID of the running server, if it reports one.
fn run_id(client: &mut Client) -> Result<Option<Vec<u8>>, ClientError> {
    let info = match client.call(&[b"INFO", b"server"]) {
        Ok(answer) => answer.into_bulk()?,
        Err(ClientError::Refused(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut lines = info.split(|byte| *byte == b'\n');
    Ok(lines.find_map(|line| line.strip_prefix(b"run_id:")).map(<[u8]>::to_vec))
}

struct Copier<'a> {
    options: &'a MigrateOptions,
    target: Client,
    tally: &'a mut Tally,
    window: Window,
    /// Values in a row for which the target had no room.
    full: u32,
    line: Line,
    /// About how many keys there are.
    total: u64,
    began_nanos: u64,
}

/// Keys to try again, each with what it holds and why.
type Later = Vec<(Vec<u8>, String, String)>;

impl Copier<'_> {
    /// Copies the keys of one server. `copied` hears of each.
    fn copy(&mut self, source: &mut Client, copied: &mut dyn FnMut(&[u8])) -> Result<(), Failed> {
        let mut cursor = b"0".to_vec();
        loop {
            let (next, mut keys) = scan(source, &cursor, self.options.pattern.as_deref())?;
            // A page may hold a key twice.
            keys.sort_unstable();
            keys.dedup();
            self.page(source, keys, copied)?;
            if next == b"0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// Copies these keys, some of them in several tries.
    fn page(
        &mut self,
        source: &mut Client,
        mut keys: Vec<Vec<u8>>,
        copied: &mut dyn FnMut(&[u8]),
    ) -> Result<(), Failed> {
        for tries in 1.. {
            let mut later = Later::new();
            let mut rest = keys.as_slice();
            while !rest.is_empty() {
                let (now, behind) = rest.split_at(self.window.keys().min(rest.len()));
                self.pipeline(source, now, &mut later, copied)?;
                rest = behind;
                self.line.show(&self.tally.progress(self.total));
                pace(self.began_nanos, self.tally.bytes(), self.options.rate << 20);
            }
            if later.is_empty() {
                break;
            }
            if tries == MIGRATE_TRIES_MAX {
                for (key, kind, reason) in later {
                    self.tally.add(&key, &kind, Outcome::Again(reason));
                }
                break;
            }
            keys = later.into_iter().map(|(key, ..)| key).collect();
            pause(MIGRATE_PAUSE_MS);
        }
        Ok(())
    }

    /// Copies these keys in one pipeline at each server.
    fn pipeline(
        &mut self,
        source: &mut Client,
        keys: &[Vec<u8>],
        later: &mut Later,
        copied: &mut dyn FnMut(&[u8]),
    ) -> Result<(), Failed> {
        for key in keys {
            source.queue(&[b"PTTL", key])?;
            source.queue(&[b"DUMP", key])?;
        }
        let (mut sent, mut largest) = (Vec::new(), 0);
        let mut ended = Vec::new();
        for key in keys {
            match found(
                source.receive().and_then(Reply::into_result),
                source.receive().and_then(Reply::into_result),
            )? {
                Ok(Found { payload, ttl_ms }) => {
                    self.tally.read(payload.len() as u64);
                    largest = largest.max(payload.len() as u64);
                    self.restore(key, &payload, ttl_ms)?;
                    sent.push((key, rdb::kind_of(&payload)));
                }
                Err(outcome) => ended.push((key, "key".to_owned(), outcome)),
            }
        }
        self.window.saw(largest);
        for (key, kind) in sent {
            let outcome = Outcome::of_restore(self.target.receive().and_then(Reply::into_result))?;
            if outcome == Outcome::Copied {
                copied(key);
            }
            ended.push((key, kind, outcome));
        }
        let mut stopped = None;
        for (key, kind, outcome) in ended {
            stopped = stopped.or(self.record_outcome(key, kind, outcome, later));
        }
        stopped.map_or(Ok(()), |reason| Err(Failed::Stopped(format!("a server refuses: {reason}"))))
    }

    /// Counts what became of a key. Returns a reason if nothing more can be copied.
    fn record_outcome(
        &mut self,
        key: &[u8],
        kind: String,
        outcome: Outcome,
        later: &mut Later,
    ) -> Option<String> {
        self.full = if matches!(outcome, Outcome::Full(_)) { self.full + 1 } else { 0 };
        match outcome {
            Outcome::Again(reason) => later.push((key.to_vec(), kind, reason)),
            Outcome::Stop(reason) => return Some(reason),
            Outcome::Full(reason) if self.full >= MIGRATE_FULL_MAX => return Some(reason),
            Outcome::Copied
            | Outcome::Existed
            | Outcome::Gone
            | Outcome::Refused(_)
            | Outcome::Full(_) => self.tally.add(key, &kind, outcome),
        }
        None
    }

    fn restore(&mut self, key: &[u8], payload: &[u8], ttl_ms: u64) -> Result<(), ClientError> {
        let name = [self.options.prefix.as_bytes(), key].concat();
        let ttl = ttl_ms.to_string();
        let words = [b"RESTORE", name.as_slice(), ttl.as_bytes(), payload, b"REPLACE"];
        self.target.queue(if self.options.replace { &words } else { &words[..4] })
    }
}

/// One page of keys, and where the next begins.
fn scan(
    source: &mut Client,
    cursor: &[u8],
    pattern: Option<&str>,
) -> Result<(Vec<u8>, Vec<Vec<u8>>), ClientError> {
    let count = MIGRATE_SCAN_KEYS.to_string();
    let mut words = vec![b"SCAN", cursor, b"COUNT", count.as_bytes()];
    if let Some(pattern) = pattern {
        words.extend([b"MATCH", pattern.as_bytes()]);
    }
    let mut parts = source.call(&words)?.into_array()?.into_iter();
    let (Some(next), Some(keys), None) = (parts.next(), parts.next(), parts.next()) else {
        return Err(ClientError::Protocol);
    };
    let keys = keys.into_array()?.into_iter().map(Reply::into_bulk).collect::<Result<_, _>>()?;
    Ok((next.into_bulk()?, keys))
}
