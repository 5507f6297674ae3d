//! Runs this room's decoders on arbitrary bytes, for fuzzing.

use super::codec::{decode, encode};
use super::fence::Standing;
use super::machine::Stored;
use super::message::{
    AskPositions, Iam, Join, Joined, Positions, Proposal, Proposed, RaftAnswer, RaftCall, Who,
};
use super::recovery::{Inventory, Recover, Recovered};
use super::types::{Entry, LogId, Vote};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Decodes the bytes as every type that is stored or sent. Returns whether everything decoded is
/// the same after encoding and decoding it again.
pub fn holds(bytes: &[u8]) -> bool {
    same::<Entry>(bytes)
        && same::<Vote>(bytes)
        && same::<Option<LogId>>(bytes)
        && same::<Stored>(bytes)
        && same::<RaftCall>(bytes)
        && same::<RaftAnswer>(bytes)
        && same::<Proposal>(bytes)
        && same::<Proposed>(bytes)
        && same::<Who>(bytes)
        && same::<Iam>(bytes)
        && same::<Join>(bytes)
        && same::<Joined>(bytes)
        && same::<AskPositions>(bytes)
        && same::<Positions>(bytes)
        && same::<Inventory>(bytes)
        && same::<Recover>(bytes)
        && same::<Recovered>(bytes)
        && same::<Standing>(bytes)
}

fn same<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> bool {
    let Ok(thing) = decode::<T>(bytes) else { return true };
    let Ok(once) = encode(&thing) else { return false };
    decode::<T>(&once).is_ok_and(|again| encode(&again).is_ok_and(|twice| twice == once))
}
