//! What operators see of a node: its numbers over time, and the findings that follow from them.
//! Whether all is well is decided here and nowhere else. Pure: knows no clock, socket or page.

mod balance;
mod cluster;
mod dashboard;
mod data_limit;
mod finding;
mod history;
mod node;
mod noisy;
mod overhead;
mod question;
mod signs;
mod tolerance;

pub use crate::metrics::{Groups, SyncFacts};
pub use balance::{SwapReport, balance_findings};
pub use cluster::{ClusterFacts, Member, policies_differ, replicas_do_not_fit};
pub use dashboard::{Board, Refusal, Reply, Request, Visitor};
pub use data_limit::DataLimit;
pub use finding::{CODES, Finding, Level, REPLICAS_DO_NOT_FIT, Since, headline};
pub use history::{History, Pulse, Series, Totals};
pub use node::{Lines, Overview, Row, Vitals, overview};
pub use noisy::{NoisyClients, Sender};
pub use overhead::{MemorySample, Overhead};
pub use question::{Later, Neighbours, Question};
pub use signs::{CgroupMemory, Disk, Signs};
pub use tolerance::tolerance_finding;
