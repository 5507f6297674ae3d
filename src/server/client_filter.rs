//! Selects clients for CLIENT LIST and CLIENT KILL, with the filters of Redis and Valkey.

use super::client::flags;
use crate::messages::Tracking;
use crate::worker::{Client, ClientIds};
use cluster::node::NodeId;
use crabcache_common::acl::{Acl, DEFAULT_USER};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number;
use crabcache_protocol::command::reply::errors;
use serde::{Deserialize, Serialize};
use std::mem::discriminant;

/// The flags that CLIENT LIST can show in Redis or Valkey.
const KNOWN_FLAGS: &[u8] = b"AbBcdeEiIMNOPrRStTuUx";

/// Selects the clients that meet all of its conditions. It is also sent to other nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Filter {
    /// Each condition, and whether a client must meet it or must not.
    conditions: Vec<(Condition, bool)>,
    /// The asking client, if it is left out.
    skipped_id: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Condition {
    Ids(Vec<u64>),
    Type(Type),
    User(String),
    Address(Vec<u8>),
    LocalAddress(Vec<u8>),
    Ip(Vec<u8>),
    AgeSecondsMin(u64),
    IdleSecondsMin(u64),
    Name(Vec<u8>),
    Library(Vec<u8>),
    LibraryVersion(Vec<u8>),
    /// All of these flags.
    Flags(Vec<u8>),
    Database(u64),
    /// A capability of CLIENT CAPA, which no client has.
    Capability,
}

/// A type of clients.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Type {
    /// Without subscriptions.
    Normal,
    /// With subscriptions.
    Subscriber,
    /// Another node, which is never a client here.
    Node,
}

impl Filter {
    /// Parses the arguments of CLIENT LIST, sent by client `own`.
    pub(super) fn for_list(args: Args<'_>, own: u64, acl: &Acl) -> Result<Filter, String> {
        // No client has an ID of 0 or less, but Redis accepts it here.
        let id = |id: i64| Ok(u64::try_from(id).unwrap_or(0));
        let filter = Filter::default().parse(args, own, acl, id);
        filter.map_err(|error| match error.as_str() {
            errors::SYNTAX if args.len() > 1 && args.get(0).eq_ignore_ascii_case(b"id") => {
                "ERR Invalid client ID".into()
            }
            _ => error,
        })
    }

    /// Parses the arguments of CLIENT KILL, sent by client `own`. A single one is an address.
    pub(super) fn for_kill(args: Args<'_>, own: u64, acl: &Acl) -> Result<Filter, String> {
        if args.len() == 1 {
            let conditions = vec![(Condition::Address(args.get(0).to_vec()), true)];
            return Ok(Filter { conditions, skipped_id: None });
        }
        const BAD_ID: &str = "ERR client-id should be greater than 0";
        if args.get(0).eq_ignore_ascii_case(b"id") && number::integer(args.get(1)).is_none() {
            return Err(BAD_ID.into());
        }
        let id = |id: i64| u64::try_from(id).ok().filter(|id| *id > 0).ok_or(BAD_ID);
        Filter { skipped_id: Some(own), ..Filter::default() }.parse(args, own, acl, id)
    }

    fn parse(
        mut self,
        mut args: Args<'_>,
        own: u64,
        acl: &Acl,
        check_id: impl Fn(i64) -> Result<u64, &'static str>,
    ) -> Result<Filter, String> {
        while !args.is_empty() {
            if args.len() < 2 {
                return Err(errors::SYNTAX.into());
            }
            let (word, value) = (args.get(0).to_ascii_lowercase(), args.get(1));
            let option = word.strip_prefix(b"not-").unwrap_or(&word);
            let is_required = option.len() == word.len();
            let mut values = 1;
            match option {
                b"skipme" | b"maxage" | b"idle" if !is_required => {
                    return Err(errors::SYNTAX.into());
                }
                b"skipme" if value.eq_ignore_ascii_case(b"yes") => self.skipped_id = Some(own),
                b"skipme" if value.eq_ignore_ascii_case(b"no") => self.skipped_id = None,
                b"id" => {
                    let ids = args.from(1).iter().map_while(number::integer).map(&check_id);
                    let ids = ids.collect::<Result<Vec<u64>, _>>()?;
                    if ids.is_empty() {
                        return Err(errors::SYNTAX.into());
                    }
                    values = ids.len();
                    self.set(Condition::Ids(ids), is_required);
                }
                _ => self.set(Condition::parse(option, value, acl)?, is_required),
            }
            args = args.from(1 + values);
        }
        Ok(self)
    }

    /// Adds a condition. Of a repeated option, the last one counts.
    fn set(&mut self, condition: Condition, is_required: bool) {
        let new = (discriminant(&condition), is_required);
        self.conditions.retain(|(old, required)| (discriminant(old), *required) != new);
        self.conditions.push((condition, is_required));
    }

    /// Whether a client of this node of the cluster may be selected.
    pub(super) fn may_select_on(&self, node: NodeId) -> bool {
        self.conditions.iter().all(|condition| match condition {
            (Condition::Ids(ids), true) => ids.iter().any(|id| ClientIds::may_be_on(*id, node)),
            _ => true,
        })
    }

    /// Whether the client is selected.
    pub(super) fn selects(&self, client: &Client, tracking: &Tracking, now_nanos: u64) -> bool {
        let is_met = |(condition, is_required): &(Condition, bool)| {
            condition.holds(client, tracking, now_nanos) == *is_required
        };
        !client.is_closed()
            && self.skipped_id != Some(client.id)
            && self.conditions.iter().all(is_met)
    }
}

impl Condition {
    fn parse(option: &[u8], value: &[u8], acl: &Acl) -> Result<Condition, String> {
        let text = || String::from_utf8_lossy(value);
        let seconds = |name: &str| match number::integer(value) {
            Some(seconds @ 1..) => Ok(seconds.unsigned_abs()),
            Some(_) => Err(format!("ERR {name} should be greater than 0")),
            None => Err(format!("ERR {name} is not an integer or out of range")),
        };
        let letters = |name: &str, known: &[u8]| match value.iter().all(|one| known.contains(one)) {
            true => Ok(value.to_vec()),
            false => Err(format!("ERR Unknown {name} found in the provided filter: {}", text())),
        };
        Ok(match option {
            b"type" => Condition::Type(Type::parse(value)?),
            b"user" => match acl.users().by_name(value) {
                Some(user) => Condition::User(user.name().into()),
                None => return Err(format!("ERR No such user '{}'", text())),
            },
            b"addr" => Condition::Address(value.to_vec()),
            b"laddr" => Condition::LocalAddress(value.to_vec()),
            b"ip" => Condition::Ip(value.to_vec()),
            b"maxage" => Condition::AgeSecondsMin(seconds("maxage")?),
            b"idle" => Condition::IdleSecondsMin(seconds("idle")?),
            b"name" => Condition::Name(value.to_vec()),
            b"lib-name" => Condition::Library(value.to_vec()),
            b"lib-ver" => Condition::LibraryVersion(value.to_vec()),
            // Every client has all of no letters, and a blank argument must not close them all.
            b"flags" | b"capa" if value.is_empty() => return Err(errors::SYNTAX.into()),
            b"flags" => Condition::Flags(letters("flags", KNOWN_FLAGS)?),
            b"capa" => letters("capa", b"r").map(|_| Condition::Capability)?,
            b"db" => Condition::Database(
                number::unsigned(value).ok_or("ERR DB is not an integer or out of range")?,
            ),
            _ => return Err(errors::SYNTAX.into()),
        })
    }

    fn holds(&self, client: &Client, tracking: &Tracking, now_nanos: u64) -> bool {
        let seconds_since = |nanos: u64| now_nanos.saturating_sub(nanos) / 1_000_000_000;
        match self {
            Condition::Ids(ids) => ids.contains(&client.id),
            Condition::Type(Type::Normal) => !client.is_subscriber(),
            Condition::Type(Type::Subscriber) => client.is_subscriber(),
            Condition::Type(Type::Node) | Condition::Capability => false,
            Condition::User(name) => {
                client.user().as_ref().map_or(DEFAULT_USER, |user| user.name()) == name
            }
            Condition::Address(wanted) => wanted == client.shown_peer().as_bytes(),
            Condition::LocalAddress(wanted) => wanted == client.shown_local().as_bytes(),
            Condition::Ip(wanted) => wanted == client.peer.ip().to_string().as_bytes(),
            Condition::AgeSecondsMin(least) => seconds_since(client.opened_nanos) >= *least,
            Condition::IdleSecondsMin(least) => seconds_since(client.heard_nanos.get()) >= *least,
            Condition::Name(wanted) => client.names.lock().name == *wanted,
            Condition::Library(wanted) => client.names.lock().library == *wanted,
            Condition::LibraryVersion(wanted) => client.names.lock().library_version == *wanted,
            Condition::Flags(wanted) => {
                let flags = flags(client, tracking);
                wanted.iter().all(|flag| flags.as_bytes().contains(flag))
            }
            Condition::Database(number) => *number == u64::from(client.database()),
        }
    }
}

impl Type {
    fn parse(kind: &[u8]) -> Result<Type, String> {
        match kind.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Type::Normal),
            b"pubsub" => Ok(Type::Subscriber),
            b"master" | b"primary" | b"replica" | b"slave" => Ok(Type::Node),
            _ => Err(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(kind))),
        }
    }
}
