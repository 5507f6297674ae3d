//! Tests of the control store: openraft's own suite, what survives closing, what is refused, a disk
//! that fails, and the bytes of what is stored. Knows no cluster.

use super::codec;
use super::disk::{Disk, DiskError, StoreLocation, StoredState};
use super::log::Log;
use super::machine::{Applied, Machine, Watcher};
use super::snapshot;
use super::types::{Entry, Group, LogId, MemberStore, StorageError, Vote};
use cluster::control::{
    ControlCommand, ControlState, FUNCTIONS_CHANGE_BYTES_MAX, Functions, FunctionsChange,
    IndexEntry, IndexesChange, LoginKey, Rules, Settings, Source, UsersChange,
};
use cluster::features::{DATABASES_PROTOCOL, USERS_PROTOCOL};
use cluster::node::{ClusterId, NodeId, Phase, Protocols, Registration};
use openraft::entry::FromAppData;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::{StoreBuilder, Suite};
use openraft::{CommittedLeaderId, Membership, RaftLogReader, RaftSnapshotBuilder};
use redb::backends::InMemoryBackend;
use redb::{BackendError, Database, StorageBackend};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use tempfile::TempDir;

pub(super) struct Nobody;

impl Watcher for Nobody {
    fn applied(&self, _: &Applied) {}
}

/// A store that is open.
pub(super) struct Open {
    pub(super) log: Log,
    pub(super) machine: Machine,
    store: u64,
    thread: JoinHandle<()>,
}

impl Open {
    pub(super) fn at(place: StoreLocation) -> Open {
        let (disk, held, thread) = Disk::open(place, 7).expect("a store");
        let log = Log::new(disk, &held).expect("a log");
        let machine = Machine::new(log.clone(), &held, Box::new(Nobody)).expect("a machine");
        let machine = machine.expect("a log that follows on the snapshot");
        Open { log, machine, store: held.store, thread }
    }

    pub(super) fn close(self) {
        drop((self.log, self.machine));
        self.thread.join().expect("the thread ends");
    }
}

pub(super) fn folder(folder: &Path) -> StoreLocation {
    StoreLocation::folder(folder)
}

/// Runs on a runtime of its own.
pub(super) fn block<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

struct Build;

impl StoreBuilder<Group, Log, Machine, TempDir> for Build {
    async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError> {
        let dir = tempfile::tempdir().expect("a folder");
        let open = Open::at(folder(dir.path()));
        Ok((dir, open.log, open.machine))
    }
}

#[test]
fn it_is_what_openraft_asks_for() {
    Suite::test_all(Build).expect("the suite of openraft passes");
}

pub(super) fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term, 7), index)
}

pub(super) fn entry(index: u64) -> Entry {
    let command = ControlCommand::RemoveToken([u8::try_from(index).unwrap_or(0); 32]);
    let mut entry = Entry::from_app_data(command);
    entry.log_id = id(1, index);
    entry
}

#[test]
fn everything_is_there_again_after_closing() {
    let dir = tempfile::tempdir().unwrap();
    let store = block(async {
        let mut open = Open::at(folder(dir.path()));
        assert!(open.log.is_blank());
        open.log.save_vote(&Vote::new(3, 7)).await.unwrap();
        open.log.blocking_append((1..=9).map(entry)).await.unwrap();
        open.machine.apply((1..=4).map(entry)).await.unwrap();
        open.machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        open.log.purge(id(1, 2)).await.unwrap();
        open.log.truncate(id(1, 8)).await.unwrap();
        open.log.save_committed(Some(id(1, 5))).await.unwrap();
        open.log.save_vote(&Vote::new(4, 7)).await.unwrap();
        let store = open.store;
        open.close();
        store
    });
    block(async {
        let mut open = Open::at(folder(dir.path()));
        assert_eq!(open.store, store);
        assert!(!open.log.is_blank());
        assert_eq!(open.log.read_vote().await.unwrap(), Some(Vote::new(4, 7)));
        assert_eq!(open.log.read_committed().await.unwrap(), Some(id(1, 5)));
        let state = open.log.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 2)), Some(id(1, 7))));
        let entries = open.log.try_get_log_entries(..).await.unwrap();
        assert_eq!(entries, (3..=7).map(entry).collect::<Vec<_>>());
        let (applied, _) = open.machine.applied_state().await.unwrap();
        assert_eq!(applied, Some(id(1, 4)));
        open.close();
    });
}

#[test]
fn an_older_snapshot_does_not_replace_a_newer_one() {
    block(async {
        let mut open = Open::at(StoreLocation::Memory);
        open.machine.apply((1..=2).map(entry)).await.unwrap();
        let mut early = open.machine.get_snapshot_builder().await;
        open.machine.apply((3..=4).map(entry)).await.unwrap();
        open.machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        early.build_snapshot().await.unwrap();
        drop(early);
        let kept = open.machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(kept.meta.last_log_id, Some(id(1, 4)));
        open.close();
    });
}

#[test]
fn a_store_has_one_owner_and_one_node() {
    let dir = tempfile::tempdir().unwrap();
    let open = Open::at(folder(dir.path()));
    let first = open.store;
    let file = std::fs::File::open(dir.path().join("raft.redb")).unwrap();
    file.set_modified(std::time::UNIX_EPOCH).unwrap();
    let again = Disk::open(folder(dir.path()), 7).map(drop);
    assert!(matches!(again, Err(DiskError::Busy)), "{again:?}");
    assert_eq!(file.metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
    open.close();
    let other = Disk::open(folder(dir.path()), 8).map(drop);
    assert!(matches!(other, Err(DiskError::OtherNode(7))), "{other:?}");
    // Wiped, it is another store.
    std::fs::remove_dir_all(dir.path()).unwrap();
    let wiped = Open::at(folder(dir.path()));
    assert_ne!(wiped.store, first);
    wiped.close();
}

#[test]
fn what_is_damaged_is_refused_and_not_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("raft.redb"), b"not a store").unwrap();
    let refused = Disk::open(folder(dir.path()), 7).map(drop);
    assert!(matches!(refused, Err(DiskError::Damaged(_) | DiskError::Io(_))), "{refused:?}");
    let (disk, _, _) = Disk::open(StoreLocation::Memory, 7).unwrap();
    let held = StoredState { vote: Some(vec![1]), ..StoredState::default() };
    assert!(Log::new(disk.clone(), &held).is_err());
    let hole = [1, 3].map(|index| (index, codec::encode_stored(&entry(index)).unwrap()));
    let held = StoredState { log: hole.to_vec(), ..StoredState::default() };
    assert!(!Log::new(disk, &held).unwrap().join(Some(id(1, 0))), "entry 2 is missing");
}

/// A disk that can be full.
#[derive(Debug, Clone)]
struct Full(Arc<InMemoryBackend>, Arc<AtomicBool>);

impl Full {
    fn check(&self) -> io::Result<()> {
        let full = self.1.load(Ordering::Relaxed);
        if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl StorageBackend for Full {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check()?;
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.check()?;
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check()?;
        self.0.write(offset, data)
    }
}

#[test]
fn a_full_disk_acknowledges_nothing_any_more() {
    let full = Full(Arc::new(InMemoryBackend::new()), Arc::default());
    block(async {
        let mut open = Open::at(StoreLocation::Made(
            Database::builder().create_with_backend(full.clone()).unwrap(),
        ));
        open.log.blocking_append((1..=3).map(entry)).await.unwrap();
        full.1.store(true, Ordering::Relaxed);
        assert!(open.log.save_vote(&Vote::new(9, 7)).await.is_err());
        assert_eq!(open.log.read_vote().await.unwrap(), None);
        full.1.store(false, Ordering::Relaxed);
        // The state on disk is unknown, so writes fail until the store is reopened.
        assert!(open.log.blocking_append([entry(4)]).await.is_err());
        open.close();
    });
}

#[test]
fn stored_bytes_do_not_change() {
    let hex = |bytes: Vec<u8>| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
    let of_vote = hex(codec::encode_stored(&Vote::new_committed(300, 7)).unwrap());
    assert_eq!(of_vote, "0bfb2c010701");
    let mut blank = entry(5);
    blank.payload = openraft::EntryPayload::Blank;
    assert_eq!(hex(codec::encode_stored(&blank).unwrap()), "0b01070500");
    let mut phase = Entry::from_app_data(ControlCommand::SetPhase {
        node: NodeId::new(2).unwrap(),
        phase: Phase::Draining,
        at: None,
    });
    phase.log_id = id(2, 6);
    assert_eq!(hex(codec::encode_stored(&phase).unwrap()), "0b02070601030202".to_owned() + "00");
    let nodes = BTreeMap::from([(1, MemberStore { store: 9 }), (2, MemberStore { store: 8 })]);
    let members: Membership<u64, MemberStore> = Membership::new(vec![BTreeSet::from([1])], nodes);
    let mut membership = blank;
    membership.payload = openraft::EntryPayload::Membership(members);
    assert_eq!(hex(codec::encode_stored(&membership).unwrap()), "0b010705020101010201090208");
}

/// Decodes a snapshot of this format version, and checks that the current version loses nothing of
/// its state.
#[track_caller]
fn stored_state(format: u8, bytes: &[u8]) -> ControlState {
    let state = snapshot::decode(bytes).unwrap();
    let written = snapshot::encode(&state).unwrap();
    assert_eq!((bytes[0], written[0]), (format, 11));
    assert_eq!(snapshot::decode(&written).unwrap(), state);
    state
}

/// Like [`stored_state`], for a file in `tests/data`.
#[track_caller]
fn sample(format: u8) -> ControlState {
    let path = format!("{}/tests/data/control_state_{format}.bin", env!("CARGO_MANIFEST_DIR"));
    stored_state(format, &std::fs::read(path).unwrap())
}

/// Checks that these bytes are read as entry 5 with this command, and that the entry is written
/// with the same bytes after the current format version.
#[track_caller]
fn check_entry(command: ControlCommand, stored: &[u8]) {
    let mut entry = Entry::from_app_data(command);
    entry.log_id = id(1, 5);
    let dir = tempfile::tempdir().unwrap();
    block(async {
        let mut open = Open::at(folder(dir.path()));
        open.log.blocking_append([entry.clone()]).await.unwrap();
        open.close();
    });
    let (disk, mut held, _) = Disk::open(folder(dir.path()), 7).unwrap();
    assert_eq!(held.log, [(5, [&[11], &stored[1..]].concat())]);
    held.log = vec![(5, stored.to_vec())];
    let mut log = Log::new(disk, &held).unwrap();
    assert_eq!(block(log.try_get_log_entries(..)).unwrap(), [entry]);
}

#[test]
fn formats_3_and_4_are_read_with_their_function_libraries() {
    let source = Source(b"code".as_slice().into());
    let change =
        FunctionsChange::from([("old".into(), None), ("new".into(), Some(source.clone()))]);
    check_entry(
        ControlCommand::Functions { at: 3, change },
        b"\x04\x01\x07\x05\x01\x09\x03\x02\x03new\x01\x04code\x03old\0",
    );
    let mut state = ControlState::blank();
    let body = codec::encode_stored(&state).unwrap().split_off(1);
    assert_eq!(stored_state(3, &[&[3], &body[..]].concat()), state);
    let libraries = BTreeMap::from([("new".into(), source)]);
    state.functions = Arc::new(Functions { version: 4, libraries });
    assert_eq!(stored_state(4, &[&[4], &body[..], b"\x04\x01\x03new\x04code"].concat()), state);
}

#[test]
fn snapshot_of_an_unknown_format_is_refused() {
    let mut bytes = snapshot::encode(&ControlState::blank()).unwrap();
    for format in [2, 12] {
        bytes[0] = format;
        assert_eq!(snapshot::decode(&bytes), Err(codec::CodecError::Format(format)));
    }
}

/// The settings with which the stored states were formed.
fn stored_settings() -> Settings {
    let mut settings =
        Settings { moves_max: 12, resync_bytes_per_second: 64 << 20, ..Settings::default() };
    settings.set_sync_databases(Some(Default::default()));
    settings
}

#[test]
fn format_5_is_read_with_its_pinned_databases() {
    let node = |number| NodeId::new(number).unwrap();
    let protocol = Protocols { min: 1, max: DATABASES_PROTOCOL };
    let nodes = (1..=2).map(|n| Registration { protocol, ..Registration::current(node(n), n) });
    let (cluster, settings) = (ClusterId(7), stored_settings());
    let mut state = ControlState::blank();
    state.apply(&ControlCommand::Form { cluster, settings, nodes: nodes.collect() });
    let group = cluster::slot::Group::from_number(1026).unwrap();
    let place = ControlCommand::PlaceDatabase { group, primary: Some(node(2)) };
    state.apply(&place);
    assert_eq!(sample(5), state);
    check_entry(place, b"\x05\x01\x07\x05\x01\x0b\xfb\x02\x04\x01\x02");
}

#[test]
fn format_6_is_read_with_its_users() {
    let protocol = Protocols { min: 1, max: USERS_PROTOCOL };
    let nodes =
        vec![Registration { protocol, ..Registration::current(NodeId::new(1).unwrap(), 1) }];
    let mut state = ControlState::blank();
    state.apply(&ControlCommand::Form {
        cluster: ClusterId(7),
        settings: stored_settings(),
        nodes,
    });
    let rules = BTreeMap::from([("app".into(), Some(Rules("on +get".into())))]);
    let change = UsersChange { rules, login_key: Some(LoginKey([9; 32])) };
    state.apply(&ControlCommand::Users { at: 0, change });
    assert_eq!(sample(6), state);
}

#[test]
fn format_7_is_read_with_its_extended_settings_and_weights() {
    let mut state = sample(6);
    let member = state.member(state.voters().next().unwrap()).unwrap();
    state.apply(&ControlCommand::Weight(member.node, 2));
    state.apply(&ControlCommand::Stopped(member));
    state.settings.extended.min_isr = 3;
    assert_eq!(state.weight(member.node), 2);
    assert_eq!(sample(7), state);
}

#[test]
fn format_8_is_read_with_its_history() {
    let mut state = sample(8);
    assert_eq!(state.history().unwrap().id.number(), 77);
    state.stored_history = None;
    assert_eq!(state, sample(7));
}

#[test]
fn format_9_is_read_with_its_shared_settings() {
    let (older, mut state) = (sample(8), sample(9));
    let values = BTreeMap::from([("memory.policy".to_owned(), "noeviction".to_owned())]);
    assert_eq!(state.shared.values(), values);
    assert!(state.shared.is_set_since("slowlog.max_len", 1));
    state.shared = older.shared.clone();
    assert_eq!(state, older);
}

#[test]
fn format_10_is_read_with_its_pairing() {
    let mut state = sample(9);
    state.pairing = cluster::standby::Pairing {
        version: 2,
        role: cluster::standby::Role::Draining { id: 3, timeout_ms: 4 },
        term: 5,
        peer: Some(cluster::control::HistoryId::from_random(6)),
        link: 7,
        accepted_losses: 8,
        flush: cluster::database::DatabaseSet::ALL,
    };
    assert_eq!(sample(10), state);
}

#[test]
fn format_11_is_read_and_written_with_its_search_indexes() {
    let mut state = sample(10);
    let name = |name: &str| (cluster::database::Database::STANDALONE, name.into());
    let change = IndexesChange::from([
        (name("a"), Some(IndexEntry::Alias("i".into()))),
        (name("i"), Some(IndexEntry::Definition(Source(b"text".as_slice().into())))),
    ]);
    state.indexes = Arc::new(state.indexes.with(&change).unwrap());
    assert_eq!(sample(11), state);
    let stored = include_bytes!("../../tests/data/control_state_11.bin");
    assert_eq!(snapshot::encode(&state).unwrap(), stored);
    check_entry(
        ControlCommand::Indexes { at: 3, change },
        b"\x0b\x01\x07\x05\x01\x14\x03\x02\x10\x01a\x01\x01\x01i\x10\x01i\x01\x00\x04text",
    );
}

#[test]
fn a_message_to_a_follower_has_libraries_of_bounded_size() {
    let change = |bytes: usize| {
        FunctionsChange::from([("a".into(), Some(Source(vec![b'x'; bytes].into())))])
    };
    let large = |index| {
        let change = change(FUNCTIONS_CHANGE_BYTES_MAX / 2);
        let mut entry = Entry::from_app_data(ControlCommand::Functions { at: index, change });
        entry.log_id = id(1, index);
        entry
    };
    block(async {
        let mut open = Open::at(StoreLocation::Memory);
        open.log.blocking_append([entry(1), large(2), large(3), large(4)]).await.unwrap();
        let mut count = async |from| open.log.limited_get_log_entries(from, 9).await.unwrap().len();
        assert_eq!([count(1).await, count(3).await, count(4).await], [2, 1, 1]);
    });
}
