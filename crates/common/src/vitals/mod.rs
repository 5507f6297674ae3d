//! What operators see of a node: its numbers over time, and the findings that follow from them.
//! Whether all is well is decided here and nowhere else. Pure: knows no clock, socket or page.

mod balance;
mod cluster;
mod dashboard;
mod data_limit;
mod finding;
mod fragmentation;
mod fullness;
mod history;
mod impairments;
mod misplaced;
mod node;
mod noisy;
mod outcomes;
mod overhead;
mod question;
mod signs;
mod silence;
mod standby;
mod startup;
mod tolerance;

pub use crate::metrics::{Groups, StandbyFacts, SyncFacts};
pub use balance::{SwapReport, balance_findings};
pub use cluster::{ClusterFacts, Member, Unavailable, policies_differ, replicas_do_not_fit};
pub use dashboard::{Board, Refusal, Reply, Request, Visitor};
pub use data_limit::DataLimit;
pub use finding::{CODES, Finding, Level, NodeHost, REPLICAS_DO_NOT_FIT, Since, headline};
pub use fragmentation::{Fragmentation, Gaps, HeapSample};
pub use fullness::{Unevictable, memory_nearly_full};
pub use history::{History, Pulse, Series, Totals};
pub use impairments::{impairment_findings, reachability_findings};
pub use misplaced::{ClientRates, MisplacedTiming, Misplacement, Placement, recent_peak};
pub use node::{Lines, NodeUsage, Overview, Row, Vitals, overview};
pub use noisy::{NoisyClients, Sender};
pub use outcomes::{DatabaseSample, Incidents};
pub use overhead::{MemorySample, Overhead};
pub use question::{Later, Neighbours, Question};
pub use signs::{CgroupMemory, Disk, Signs};
pub use silence::Silence;
pub use startup::Startup;
pub use tolerance::tolerance_finding;
