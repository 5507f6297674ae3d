//! Sends commands to the primaries of a Redis or Valkey cluster, which does not forward them.

use super::MigrateError;
use super::server::{Server, Side};
use super::source::SlotMap;
use crate::cli::client::{Endpoint, Reply};
use cluster::slot::Slot;
use std::collections::BTreeMap;

/// The commands of a migration that have no key.
const KEYLESS: [&[u8]; 6] = [b"INFO", b"TIME", b"CONFIG", b"SELECT", b"CLUSTER", b"HELLO"];
/// The commands whose first key is their second argument.
const WITH_SUBCOMMAND: [&[u8]; 3] = [b"XGROUP", b"XINFO", b"BITOP"];

pub(super) struct Router {
    /// The slot map at the start.
    pub(super) slots: SlotMap,
    /// For each slot, the index of its primary.
    owners: BTreeMap<i64, usize>,
    pub(super) primaries: Vec<Server>,
}

/// The slot of a command's first key, if it has one.
pub(super) fn slot_of(words: &[&[u8]]) -> Option<i64> {
    let is_among = |names: &[&[u8]]| names.iter().any(|name| name.eq_ignore_ascii_case(words[0]));
    let key = words.get(1 + usize::from(is_among(&WITH_SUBCOMMAND)))?;
    (!is_among(&KEYLESS)).then(|| Slot::of(key).number().into())
}

impl Router {
    pub(super) fn new(slots: SlotMap, seed: &Endpoint) -> Router {
        let mut router =
            Router { slots: slots.clone(), owners: BTreeMap::new(), primaries: Vec::new() };
        for (first, last, address) in slots {
            let index = router.index_of(address, seed);
            let range = first.max(0)..=last.min(u16::MAX.into());
            router.owners.extend(range.map(|slot| (slot, index)));
        }
        router
    }

    fn index_of(&mut self, address: String, seed: &Endpoint) -> usize {
        self.primaries.iter().position(|it| it.endpoint.address == address).unwrap_or_else(|| {
            self.primaries.push(Server::new(Side::Target, Endpoint { address, ..seed.clone() }));
            self.primaries.len() - 1
        })
    }

    /// Sends one pipeline to each primary, and follows one redirect for each command.
    pub(super) fn send(
        &mut self,
        commands: &[&[&[u8]]],
        seed: &Endpoint,
    ) -> Result<Vec<Reply>, MigrateError> {
        let mut pipelines: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (at, words) in commands.iter().enumerate() {
            let owner = slot_of(words).and_then(|slot| self.owners.get(&slot));
            pipelines.entry(owner.copied().unwrap_or(0)).or_default().push(at);
        }
        let mut replies = vec![Reply::Null; commands.len()];
        for (owner, positions) in pipelines {
            let part: Vec<_> = positions.iter().map(|at| commands[*at]).collect();
            for (at, reply) in positions.into_iter().zip(self.primaries[owner].send_once(part)?) {
                replies[at] = self.follow_redirect(commands[at], reply, seed)?;
            }
        }
        Ok(replies)
    }

    fn follow_redirect(
        &mut self,
        words: &[&[u8]],
        reply: Reply,
        seed: &Endpoint,
    ) -> Result<Reply, MigrateError> {
        let Reply::Error(text) = &reply else { return Ok(reply) };
        let [code @ ("MOVED" | "ASK"), _, address] = text.split(' ').collect::<Vec<_>>()[..] else {
            return Ok(reply);
        };
        let address = match address.rsplit_once(':') {
            Some(("", port)) => format!("{}:{port}", seed.host()),
            Some((host, port)) if host.contains(':') => format!("[{host}]:{port}"),
            _ => address.to_owned(),
        };
        let index = self.index_of(address, seed);
        if code == "MOVED" {
            self.owners.extend(slot_of(words).map(|slot| (slot, index)));
        } else {
            self.primaries[index].call(&[b"ASKING"])?;
        }
        self.primaries[index].call(words)
    }
}
