//! Settings of the whole cluster: taken from the configuration when it is formed, then changed only
//! through Raft. Knows no file and no text format.
//!
//! These are the settings on which the cluster's own decisions depend, and adding one changes the
//! format of the Raft store. A setting that only nodes interpret is stored by name, in
//! [`SharedSettings`](super::SharedSettings).

use super::automatic::{Choices, LOST_GROUP_AFTER_MS};
use crate::database::{Database, DatabaseSet};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Replication {
    /// After the primary has executed it.
    #[default]
    Async,
    /// When every member of the in-sync set has it.
    Sync,
}

/// What a node must present to join, if it is neither a member nor a seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Join {
    /// A certificate and a one-time token.
    #[default]
    Token,
    /// Only a certificate.
    Certificate,
}

/// What the leader does about uneven load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Balance {
    /// Nothing.
    Off,
    /// It reports the swaps that would help.
    Advise,
    /// It performs them.
    On,
}

impl From<Balance> for u64 {
    fn from(balance: Balance) -> u64 {
        balance as u64
    }
}

impl TryFrom<u64> for Balance {
    type Error = ();

    fn try_from(place: u64) -> Result<Balance, ()> {
        let all = [Balance::Off, Balance::Advise, Balance::On];
        all.into_iter().find(|balance| *balance as u64 == place).ok_or(())
    }
}

/// Settings of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// When a write is acknowledged, except in [`ExtendedSettings::sync_databases`].
    pub replication: Replication,
    /// Desired replicas of each group, including the primary; at most one per node.
    pub factor: u8,
    /// Which settings are `auto`.
    pub choices: Choices,
    /// How long a lease granted to a primary lasts, by the grantor's clock.
    pub lease_ms: u32,
    /// Time between two heartbeats.
    pub heartbeat_ms: u32,
    /// A replica silent for this long is no longer in sync.
    pub in_sync_timeout_ms: u32,
    /// A node down for this long is lost: its replicas are rebuilt elsewhere.
    pub down_to_lost_ms: u64,
    /// A group is recreated empty once the nodes with its latest writes have been down for this
    /// long, or longer if they stopped cleanly. Does not apply to pinned databases, nor under
    /// [`Settings::waits_for_disks`] to nodes with disks.
    pub lost_group_after_ms: u64,
    /// How long a removed node serves as a proxy for the clients it still has.
    pub linger_ms: u64,
    /// Seed of the hash of keys and of the ring. Fixed at formation.
    pub hash_seed: u64,
    /// Points of each node on the ring. Fixed at formation.
    pub virtual_nodes: u16,
    /// Most groups that are moved at a time; per node in a large cluster.
    pub moves_max: u16,
    /// Most bytes a second that a node sends to resync others; 0: no bound.
    pub resync_bytes_per_second: u64,
    /// The credential that a node must present to join.
    pub join: Join,
    /// Encoded apart, and only if they differ from the defaults.
    #[serde(skip)]
    pub extended: ExtendedSettings,
}

/// The settings that need [`SYNC_PROTOCOL`](crate::features::SYNC_PROTOCOL).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedSettings {
    /// Databases that are synchronous whatever [`Settings::replication`] is.
    pub sync_databases: DatabaseSet,
    /// The replication factor of synchronous databases, unless [`Settings::factor`] is larger.
    pub sync_factor: u8,
    /// Fewest nodes that must have a synchronous write, including the primary.
    pub min_isr: u8,
    /// Whether groups are swapped to even out CPU time and memory.
    pub balance: Balance,
    /// The load at which that begins, in percent of the mean.
    pub balance_threshold: u16,
    /// Time between two samples of the load.
    pub balance_interval_ms: u32,
    /// The CPU use, in percent, below which a node does not count as overloaded.
    pub balance_min_cpu: u8,
}

impl Default for ExtendedSettings {
    fn default() -> ExtendedSettings {
        ExtendedSettings {
            sync_databases: DatabaseSet::default(),
            sync_factor: 3,
            min_isr: 2,
            balance: Balance::On,
            balance_threshold: 150,
            balance_interval_ms: 60_000,
            balance_min_cpu: 50,
        }
    }
}

/// A row of the table of settings. All values are numbers, interpreted according to [`Kind`].
pub struct Setting {
    /// Name for operators.
    pub name: &'static str,
    /// What its number means.
    pub kind: Kind,
    /// Whether it cannot change after the cluster was formed.
    pub is_fixed: bool,
    /// Whether it is also a key in the files of nodes, which counts when the cluster is formed.
    pub is_in_file: bool,
    /// Whether its value can be [`AUTO`].
    pub has_auto: bool,
    /// Its bounds in words, if it has any.
    pub range: Option<&'static str>,
    /// Its value.
    pub get: fn(&Settings) -> u64,
    set: fn(&mut Settings, u64) -> Option<()>,
    bounds: fn(&Settings) -> RangeInclusive<u64>,
}

/// The number that stands for `auto`.
pub const AUTO: u64 = u64::MAX;

fn unless_auto(value: u64) -> Option<u64> {
    (value != AUTO).then_some(value)
}

/// What the number of a setting means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A whole number.
    Number,
    /// Hundredths.
    Ratio,
    /// Milliseconds.
    Time,
    /// Bytes per second; 0: no limit.
    Rate,
    /// One of these words.
    Word(&'static [&'static str]),
    /// A [`DatabaseSet`].
    Databases,
    /// A number that is never shown.
    Secret,
}

/// Declares a row for a field.
macro_rules! setting {
    ($name:literal, $($field:ident).+, $kind:expr) => {
        Setting {
            name: $name,
            kind: $kind,
            is_fixed: false,
            is_in_file: false,
            has_auto: false,
            range: None,
            get: |settings| settings.$($field).+.into(),
            set: |settings, value| {
                settings.$($field).+ = value.try_into().ok()?;
                Some(())
            },
            bounds: |_| 0..=u64::MAX,
        }
    };
}

/// All settings in the order in which operators see them.
pub static SETTINGS: &[Setting] = &[
    setting!("replication", replication, Kind::Word(Replication::NAMES)).in_file(),
    setting!("replication_factor", factor, Kind::Number)
        .in_file()
        .within("1 to 8", |_| 1..=FACTOR_MAX.into()),
    setting!("min_isr", extended.min_isr, Kind::Number)
        .within("1 to sync_replication_factor", |settings| 1..=settings.sync_factor() as u64),
    setting!("sync_replication_factor", extended.sync_factor, Kind::Number)
        .within("2 to 8", |_| 2..=FACTOR_MAX.into()),
    setting!("sync_databases", extended.sync_databases, Kind::Databases).in_file().or_auto(
        |settings| settings.chosen_sync_databases().map_or(AUTO, u64::from),
        |settings, value| {
            let chosen = unless_auto(value).map(DatabaseSet::try_from).transpose().ok()?;
            settings.set_sync_databases(chosen);
            Some(())
        },
    ),
    setting!("lease", lease_ms, Kind::Time).within("at least 4 heartbeats", |settings| {
        4 * u64::from(settings.heartbeat_ms)..=u64::MAX
    }),
    setting!("heartbeat", heartbeat_ms, Kind::Time).within("10ms to 1m", |_| 10..=60_000),
    setting!("in_sync_timeout", in_sync_timeout_ms, Kind::Time)
        .within("at least one heartbeat", |settings| settings.heartbeat_ms.into()..=u64::MAX),
    setting!("down_to_lost", down_to_lost_ms, Kind::Time)
        .within("at least one lease", |settings| settings.lease_ms.into()..=u64::MAX),
    setting!("lost_group_after", lost_group_after_ms, Kind::Time).in_file().or_auto(
        |settings| if settings.waits_for_disks() { AUTO } else { settings.lost_group_after_ms },
        |settings, value| {
            settings.set_lost_group_after_ms(unless_auto(value));
            Some(())
        },
    ),
    setting!("linger", linger_ms, Kind::Time),
    setting!("moves_max", moves_max, Kind::Number).within("1 to 1024", |_| 1..=MOVES_MAX.into()),
    setting!("resync_rate", resync_bytes_per_second, Kind::Rate),
    setting!("balance", extended.balance, Kind::Word(&["off", "advise", "on"])),
    setting!("balance_threshold", extended.balance_threshold, Kind::Ratio)
        .within("1.05 to 100", |_| 105..=10_000),
    setting!("balance_interval", extended.balance_interval_ms, Kind::Time)
        .within("1s to 1h", |_| 1000..=3_600_000),
    setting!("balance_min_cpu", extended.balance_min_cpu, Kind::Number)
        .within("0 to 100", |_| 0..=100),
    setting!("join", join, Kind::Word(Join::NAMES)).in_file(),
    setting!("virtual_nodes", virtual_nodes, Kind::Number)
        .fixed()
        .within("1 to 512", |_| 1..=VIRTUAL_NODES_MAX.into()),
    setting!("hash_seed", hash_seed, Kind::Secret).fixed(),
];

impl Setting {
    /// Sets the value without checking its bounds; `None` if the field cannot store it.
    pub fn set(&self, settings: &mut Settings, value: u64) -> Option<()> {
        (self.set)(settings, value)
    }

    /// Whether its value in these settings is within its bounds.
    pub fn is_valid(&self, settings: &Settings) -> bool {
        (self.bounds)(settings).contains(&(self.get)(settings))
    }

    const fn fixed(self) -> Setting {
        Setting { is_fixed: true, ..self }
    }

    const fn in_file(self) -> Setting {
        Setting { is_in_file: true, ..self }
    }

    const fn or_auto(
        self,
        get: fn(&Settings) -> u64,
        set: fn(&mut Settings, u64) -> Option<()>,
    ) -> Setting {
        Setting { has_auto: true, get, set, ..self }
    }

    const fn within(
        self,
        range: &'static str,
        bounds: fn(&Settings) -> RangeInclusive<u64>,
    ) -> Setting {
        Setting { range: Some(range), bounds, ..self }
    }
}

/// Why settings are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingsError {
    /// A setting needs a newer protocol than some node has.
    NotUpgraded,
    /// A setting is out of bounds.
    Bounds,
    /// A setting that is fixed at formation was changed.
    Fixed,
    /// The heartbeat was changed while a database is synchronous.
    Heartbeat,
    /// There are too few nodes for the synchronous databases.
    TooFewNodes,
    /// A database that should become synchronous has a group without a primary.
    Unserved,
}

impl Replication {
    /// Names of the values in their order.
    pub const NAMES: &'static [&'static str] = &["async", "sync"];
}

impl From<Replication> for u64 {
    fn from(replication: Replication) -> u64 {
        match replication {
            Replication::Async => 0,
            Replication::Sync => 1,
        }
    }
}

impl TryFrom<u64> for Replication {
    type Error = ();

    fn try_from(place: u64) -> Result<Replication, ()> {
        match place {
            0 => Ok(Replication::Async),
            1 => Ok(Replication::Sync),
            _ => Err(()),
        }
    }
}

impl Join {
    /// Names of the values in their order.
    pub const NAMES: &'static [&'static str] = &["token", "certificate"];
}

impl From<Join> for u64 {
    fn from(join: Join) -> u64 {
        match join {
            Join::Token => 0,
            Join::Certificate => 1,
        }
    }
}

impl TryFrom<u64> for Join {
    type Error = ();

    fn try_from(place: u64) -> Result<Join, ()> {
        match place {
            0 => Ok(Join::Token),
            1 => Ok(Join::Certificate),
            _ => Err(()),
        }
    }
}

/// Largest replication factor.
pub const FACTOR_MAX: u8 = 8;
/// Most points of a node on the ring.
pub const VIRTUAL_NODES_MAX: u16 = 512;
/// Most groups moved at a time: all of them.
pub const MOVES_MAX: u16 = crate::slot::GROUPS;

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            replication: Replication::Async,
            factor: 2,
            choices: Choices::default(),
            lease_ms: 1000,
            heartbeat_ms: 100,
            in_sync_timeout_ms: 500,
            down_to_lost_ms: 300_000,
            lost_group_after_ms: LOST_GROUP_AFTER_MS,
            linger_ms: 30_000,
            hash_seed: 0,
            virtual_nodes: 8,
            moves_max: 48,
            resync_bytes_per_second: 256 * 1024 * 1024,
            join: Join::Token,
            extended: ExtendedSettings::default(),
        }
    }
}

impl Settings {
    /// Checks that the settings are valid for a cluster.
    ///
    /// # Errors
    /// When one is out of bounds.
    pub fn check(&self) -> Result<(), SettingsError> {
        SETTINGS.iter().all(|row| row.is_valid(self)).then_some(()).ok_or(SettingsError::Bounds)
    }

    /// Checks that these settings may replace `before` in a formed cluster.
    ///
    /// # Errors
    /// As [`Settings::check`], and when one that is fixed differs.
    pub fn check_change(&self, before: &Settings) -> Result<(), SettingsError> {
        self.check()?;
        // Both sides of an in-sync lease must agree on its length.
        if self.heartbeat_ms != before.heartbeat_ms && !before.synchronous().is_empty() {
            return Err(SettingsError::Heartbeat);
        }
        let is_same = |row: &Setting| (row.get)(self) == (row.get)(before);
        let mut fixed = SETTINGS.iter().filter(|row| row.is_fixed);
        fixed.all(is_same).then_some(()).ok_or(SettingsError::Fixed)
    }

    /// Whether they need [`SYNC_PROTOCOL`](crate::features::SYNC_PROTOCOL).
    pub fn are_extended(&self) -> bool {
        self.replication == Replication::Sync || self.extended != ExtendedSettings::default()
    }

    /// The synchronous databases.
    pub fn synchronous(&self) -> DatabaseSet {
        match self.replication {
            Replication::Async => self.extended.sync_databases,
            Replication::Sync => DatabaseSet::ALL,
        }
    }

    /// The replication factor of synchronous databases.
    pub fn sync_factor(&self) -> usize {
        self.factor.max(self.extended.sync_factor).into()
    }

    /// The replication factor of a database.
    pub fn factor_of(&self, database: Database) -> usize {
        if self.synchronous().contains(database) { self.sync_factor() } else { self.factor.into() }
    }

    /// The largest replication factor of any database.
    pub fn factor_max(&self) -> usize {
        if self.synchronous().is_empty() { self.factor.into() } else { self.sync_factor() }
    }

    /// The size below which an in-sync set loses no member that still has its data. For an
    /// asynchronous database this is 1, so a silent replica never blocks the primary.
    pub fn floor(&self, database: Database) -> usize {
        if self.synchronous().contains(database) { self.extended.min_isr.into() } else { 1 }
    }
}
