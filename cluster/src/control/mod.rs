//! The control plane as a pure state machine, and the planner of its next commands. Knows neither
//! Raft, which orders the commands, nor failure detection.

mod apply;
mod automatic;
mod balance;
mod change;
mod command;
mod departures;
mod extension;
mod failover;
mod footprint;
mod founding;
mod functions;
mod health;
mod history;
mod indexes;
mod load;
pub mod majority;
mod moves;
mod pinned;
mod pinned_moves;
mod placement;
mod plan;
mod restarted;
mod risks;
mod scale;
mod settings;
mod shared;
mod silences;
mod state;
mod successors;
mod swaps;
mod synchronous;
mod users;
mod voters;
mod zones;

pub use automatic::{Choices, plan_replication};
pub use command::{
    Change, ControlCommand, Credential, GroupChange, Outcome, Rejection, Token, TokenHash,
};
pub use departures::plan_departure;
pub use extension::Extension;
pub use failover::positions_wanted;
pub use founding::{Founding, SeedData};
pub use functions::{
    FUNCTIONS_BYTES_MAX, FUNCTIONS_CHANGE_BYTES_MAX, Functions, FunctionsChange, Source,
    change_bytes,
};
pub use health::{Health, Position, Replicas};
pub use history::{
    Conflict, HeldGroup, History, HistoryId, Holdings, Origin, common_origin, fingerprint,
    missing_groups,
};
pub use indexes::{
    INDEX_ALIASES_MAX, INDEXES_BYTES_MAX, INDEXES_MAX, IndexEntry, IndexLimit, IndexName, Indexes,
    IndexesChange, indexes_change_bytes,
};
pub use load::{Advice, Balancer, NodeLoad};
pub use pinned::PinnedState;
pub use placement::{Candidate, place};
pub use plan::plan;
pub use risks::ZoneRisk;
pub use scale::WEIGHT_MAX;
pub use settings::{
    AUTO, Balance, ExtendedSettings, FACTOR_MAX, Join, Kind, MOVES_MAX, Replication, SETTINGS,
    Setting, Settings, SettingsError, VIRTUAL_NODES_MAX,
};
pub use shared::{SHARED_BYTES_MAX, SharedChange, SharedSettings, shared_change_bytes};
pub use silences::{POSITION_WAIT_MS, Silences};
pub use state::{Continuity, ControlState, GroupConfig};
pub use swaps::{Resource, Swap};
pub use users::{LoginKey, Rules, USERS_BYTES_MAX, Users, UsersChange};
pub use voters::{
    TOLERANT_NODES_MIN, awaited_voters, has_spare_voter, voters_after_stops, wanted_voters,
};
#[cfg(test)]
pub(crate) use {failover::fail_over, moves::next_steps};

/// Most nodes a cluster remembers, those that are gone included.
pub const NODES_MAX: usize = 1024;
/// Most unused one-time tokens. Beyond that, those that expire first are dropped.
pub const TOKENS_MAX: usize = 256;
/// Most changes of groups in one command that the planner proposes: those of all groups at once,
/// because a command takes two syncs.
pub const CHANGES_MAX: usize = crate::slot::GROUPS_WITH_PINNED as usize;
/// Most voters.
pub const VOTERS_MAX: usize = 5;
