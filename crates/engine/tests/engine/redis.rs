//! Makes the replies of a real Redis and of the engine comparable.

use crabcache_protocol::command::reply::Reply;
use testkit::replies::Reply as Parsed;

/// A RESP2 reply in the engine's type.
pub(crate) fn convert(parsed: Parsed) -> Reply {
    match parsed {
        Parsed::Simple(text) => Reply::Simple(text),
        Parsed::Error(text) => Reply::Error(text),
        Parsed::Integer(number) => Reply::Integer(number),
        Parsed::Null => Reply::Null,
        Parsed::Bulk(bytes) => Reply::Bulk(bytes.into()),
        other => Reply::Array(other.array().into_iter().map(convert).collect()),
    }
}

/// A reply as the older protocol has it: a map is an array.
pub(crate) fn flat(reply: Reply) -> Reply {
    match reply {
        Reply::Map(pairs) => {
            Reply::Array(pairs.into_iter().flat_map(|(k, v)| [flat(k), flat(v)]).collect())
        }
        Reply::Array(list) | Reply::Set(list) => Reply::Array(list.into_iter().map(flat).collect()),
        other => other,
    }
}
