//! Subscriber counts of the whole cluster, so that PUBLISH can reply without asking other nodes.
//!
//! Each node keeps a [`CountLog`] of its own counts and sends each other node a [`Report`] of what
//! has changed. The receiver stores the counts in [`RemoteCounts`]. Counts are absolute, so a
//! report whose outcome is unknown can be repeated.
//!
//! ```text
//! report   16 u8 | incarnation u64 | round u64 | sequence u64 | (count)*
//! count    kind u8 | length u32 | name | subscribers u32
//! ```

mod log;
mod remote;

pub use log::{CountLog, Cursor};
pub use remote::RemoteCounts;

use super::{Kind, put, take};
use bytes::{Buf, BufMut, Bytes};
use cluster::node::Incarnation;

/// The first byte of a report. No [`Survey`](super::Survey) begins with it.
const REPORT: u8 = 16;

/// The number of a node's subscribers to a channel or pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Count {
    kind: Kind,
    name: Bytes,
    subscribers: u32,
}

/// Counts that one node sends to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// A new round replaces all counts of earlier ones.
    pub round: u64,
    /// Grows with each report, so that the receiver can ignore one that arrives late.
    pub sequence: u64,
    /// The counts that have changed; 0 for a name that has lost its last subscriber.
    pub counts: Vec<Count>,
}

impl Report {
    /// Whether the body of a `Subscribers` call is a report.
    pub fn is_report(body: &[u8]) -> bool {
        body.first() == Some(&REPORT)
    }

    /// Encodes the report for another node.
    pub fn encode(&self) -> Bytes {
        let mut out = vec![REPORT];
        [self.incarnation.0, self.round, self.sequence].iter().for_each(|n| out.put_u64_le(*n));
        for Count { kind, name, subscribers } in &self.counts {
            out.push(*kind as u8);
            put(name, &mut out);
            out.put_u32_le(*subscribers);
        }
        out.into()
    }

    /// Decodes the report of another node.
    pub fn decode(mut bytes: Bytes) -> Option<Report> {
        bytes.try_get_u8().ok().filter(|first| *first == REPORT)?;
        let incarnation = Incarnation(bytes.try_get_u64_le().ok()?);
        let (round, sequence) = (bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?);
        let mut counts = Vec::new();
        while !bytes.is_empty() {
            let (kind, name) = (Kind::decode(bytes.try_get_u8().ok()?)?, take(&mut bytes)?);
            counts.push(Count { kind, name, subscribers: bytes.try_get_u32_le().ok()? });
        }
        Some(Report { incarnation, round, sequence, counts })
    }
}

/// Approximate memory of a stored count.
fn cost(name: &[u8]) -> usize {
    name.len() + crate::limits::SUBSCRIBER_COUNT_BYTES
}

#[cfg(test)]
mod tests;
