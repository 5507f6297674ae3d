//! Tests of the control store after crashes and damage: each moment at which a node can die, files
//! that were begun, flipped bits, and files of earlier versions. Knows no cluster.

use super::codec;
use super::disk::{Disk, DiskError, Row, StoreLocation, StoredState, Write};
use super::inspect::inspect;
use super::log::Log;
use super::machine::Machine;
use super::store_tests::{Nobody, Open, block, entry, folder, id};
use super::types::{Group, MemberStore, Membership as Stored, Raft, SnapshotMeta, Vote};
use cluster::control::{ControlCommand, ControlState};
use openraft::error::{InstallSnapshotError, RPCError, RaftError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::{EntryPayload, Membership, RaftSnapshotBuilder};
use parking_lot::Mutex;
use redb::backends::InMemoryBackend;
use redb::{BackendError, Database, StorageBackend};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// A disk that copies itself after each sync, to capture the state after a crash at that point.
#[derive(Debug, Clone, Default)]
struct Recorder {
    disk: Arc<InMemoryBackend>,
    copies: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl StorageBackend for Recorder {
    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.disk.set_len(len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.disk.write(offset, data)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut copy = vec![0; usize::try_from(self.disk.len()?).unwrap()];
        self.disk.read(0, &mut copy)?;
        self.copies.lock().push(copy);
        Ok(())
    }
}

/// Opens the bytes of a file as a node does that starts.
fn reopened(bytes: Vec<u8>) -> Result<StoreLocation, DiskError> {
    reopened_on(InMemoryBackend::new(), bytes)
}

fn reopened_on(disk: impl StorageBackend, mut bytes: Vec<u8>) -> Result<StoreLocation, DiskError> {
    let header = inspect(bytes.clone())?;
    bytes[..header.len()].copy_from_slice(&header);
    disk.set_len(bytes.len() as u64).and_then(|()| disk.write(0, &bytes)).unwrap();
    Ok(StoreLocation::Made(Database::builder().create_with_backend(disk)?))
}

/// Other nodes, which never answer.
struct Silence;

type Failed<E = RaftError<u64>> = RPCError<u64, MemberStore, E>;

fn silence<E: std::error::Error>() -> Failed<E> {
    RPCError::Unreachable(Unreachable::new(&io::Error::other("silence")))
}

impl RaftNetworkFactory<Group> for Silence {
    type Network = Silence;

    async fn new_client(&mut self, _: u64, _: &MemberStore) -> Silence {
        Silence
    }
}

impl RaftNetwork<Group> for Silence {
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Group>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, Failed> {
        Err(silence())
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Group>,
        _: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, Failed<RaftError<u64, InstallSnapshotError>>> {
        Err(silence())
    }

    async fn vote(
        &mut self,
        _: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, Failed> {
        Err(silence())
    }
}

/// Where the snapshot of the leader ends.
const SNAPSHOT: u64 = 2000;

/// Node 9, which hears the leader, node 7, and nobody else.
struct Follower(Raft);

impl Follower {
    async fn start(open: Open) -> Follower {
        let quiet = openraft::Config {
            enable_elect: false,
            enable_heartbeat: false,
            ..openraft::Config::default()
        };
        let config = Arc::new(quiet.validate().unwrap());
        let raft = Raft::new(9, config, Silence, open.log, open.machine).await;
        Follower(raft.expect("it starts"))
    }

    /// The leader sends these entries, which follow on the one before `first`.
    async fn append(&self, first: u64, count: u64) -> AppendEntriesResponse<u64> {
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 7),
            prev_log_id: first.checked_sub(1).map(|before| id(1, before)),
            entries: (first..first + count).map(entry).collect(),
            leader_commit: Some(id(1, first + count - 1)),
        };
        self.0.append_entries(request).await.expect("an answer")
    }

    async fn install(&self) {
        let seats = [1, 7, 9].map(|node| (node, MemberStore { store: node }));
        let members = Membership::new(vec![BTreeSet::from([1, 7, 9])], BTreeMap::from(seats));
        let meta = SnapshotMeta {
            last_log_id: Some(id(1, SNAPSHOT)),
            last_membership: Stored::new(Some(id(1, 0)), members),
            snapshot_id: "1-2000".into(),
        };
        let data = super::snapshot::encode(&ControlState::default()).unwrap();
        let vote = Vote::new_committed(1, 7);
        let request = InstallSnapshotRequest { vote, meta, offset: 0, data, done: true };
        self.0.install_snapshot(request).await.expect("an answer");
    }

    async fn applied(&self, index: u64) {
        let wait = self.0.wait(Some(Duration::from_secs(10)));
        wait.applied_index(Some(index), "").await.expect("it is applied");
    }

    /// Brings a lagging node up to date, as a leader would.
    async fn catch_up(&self) {
        if self.append(SNAPSHOT + 1, 1).await == AppendEntriesResponse::Conflict {
            self.install().await;
            let answer = self.append(SNAPSHOT + 1, 1).await;
            assert_eq!(answer, AppendEntriesResponse::Success);
        }
        self.applied(SNAPSHOT + 1).await;
    }
}

/// A node gets a snapshot from its leader. It may die after each sync, and starts and goes on.
fn dies_while_it_gets_a_snapshot(entries_before: u64) {
    let recorder = Recorder::default();
    block(async {
        let database = Database::builder().create_with_backend(recorder.clone()).unwrap();
        let follower = Follower::start(Open::at(StoreLocation::Made(database))).await;
        if entries_before > 0 {
            follower.append(0, entries_before).await;
            follower.applied(entries_before - 1).await;
        }
        follower.install().await;
        follower.append(SNAPSHOT + 1, 1).await;
        follower.applied(SNAPSHOT + 1).await;
        follower.0.shutdown().await.unwrap();
    });
    let copies = recorder.copies.lock().clone();
    // The first is of a file that has another name still.
    for copy in copies.into_iter().skip(1) {
        let place = reopened(copy).expect("a store");
        block(async {
            let follower = Follower::start(Open::at(place)).await;
            follower.catch_up().await;
            follower.0.shutdown().await.unwrap();
        });
    }
}

#[test]
fn a_node_may_die_again_while_it_opens_its_store() {
    let recorder = Recorder::default();
    block(async {
        let database = Database::builder().create_with_backend(recorder.clone()).unwrap();
        let mut open = Open::at(StoreLocation::Made(database));
        open.log.blocking_append((0..60).map(entry)).await.unwrap();
        open.log.save_vote(&Vote::new(3, 7)).await.unwrap();
        open.close();
    });
    let (first, again) = (recorder.copies.lock().clone(), Recorder::default());
    for died in first.into_iter().skip(1) {
        let whole = held(reopened(died.clone()).unwrap());
        held(reopened_on(again.clone(), died).unwrap());
        for copy in std::mem::take(&mut *again.copies.lock()) {
            let found = held(reopened(copy).expect("a store"));
            // The store's identity is only fixed by the first commit.
            assert!(found == whole || whole.log.is_empty() && found.log.is_empty());
        }
    }
}

#[test]
fn a_follower_that_dies_while_it_gets_a_snapshot_starts_and_goes_on() {
    dies_while_it_gets_a_snapshot(20);
}

#[test]
fn a_learner_that_dies_while_it_gets_a_snapshot_starts_and_goes_on() {
    dies_while_it_gets_a_snapshot(0);
}

#[test]
fn a_log_that_was_cut_before_its_snapshot_was_stored_is_found() {
    let dir = tempfile::tempdir().unwrap();
    block(async {
        let (disk, _, thread) = Disk::open(folder(dir.path()), 7).unwrap();
        let purged = codec::encode_stored(&id(1, 511)).unwrap();
        disk.write(vec![Write::Put(Row::Purged, purged), Write::CutThrough(511)]).await.unwrap();
        drop(disk);
        thread.join().unwrap();
    });
    let (disk, held, thread) = Disk::open(folder(dir.path()), 7).unwrap();
    let log = Log::new(disk, &held).unwrap();
    let machine = Machine::new(log.clone(), &held, Box::new(Nobody)).unwrap();
    assert!(machine.is_none(), "it does not follow on a snapshot");
    drop((log, machine));
    thread.join().unwrap();
    // In its place comes an empty store, which knows what it is.
    assert!(folder(dir.path()).replace(7).unwrap());
    let (disk, replaced, _) = Disk::open(folder(dir.path()), 7).unwrap();
    assert!(
        replaced.replaced
            && replaced.store != held.store
            && Log::new(disk, &replaced).unwrap().is_blank()
    );
    assert!(dir.path().join("raft.redb.damaged").exists());
}

#[test]
fn a_file_that_was_only_begun_is_made_again() {
    // As redb leaves it until its first sync, and after it: without the magic number.
    let begun = Recorder::default();
    drop(Database::builder().create_with_backend(begun.clone()).unwrap());
    let first = begun.copies.lock()[0].clone();
    assert_eq!(first[..9], [0; 9], "the first sync comes before the magic number");
    for bytes in [Vec::new(), vec![0; 8192], first.clone()] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("raft.redb"), bytes).unwrap();
        std::fs::write(dir.path().join("raft.redb.new"), &first).unwrap();
        Open::at(folder(dir.path())).close();
        assert!(!dir.path().join("raft.redb.new").exists());
    }
    // One that has lost its beginning has not been begun only.
    let mut lost = first;
    lost[5000] = 1;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("raft.redb"), lost).unwrap();
    let refused = Disk::open(folder(dir.path()), 7).map(drop);
    assert!(matches!(refused, Err(DiskError::Damaged(_))), "{refused:?}");
}

/// A store's contents, without its identity.
fn held(place: StoreLocation) -> StoredState {
    let (disk, held, thread) = Disk::open(place, 7).unwrap();
    drop(disk);
    thread.join().unwrap();
    held
}

#[test]
fn a_flipped_bit_is_found_or_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("raft.redb");
    let killed = block(async {
        let mut open = Open::at(folder(dir.path()));
        open.log.save_vote(&Vote::new(3, 7)).await.unwrap();
        open.log.blocking_append((0..60).map(entry)).await.unwrap();
        open.machine.apply((0..=40).map(entry)).await.unwrap();
        open.machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        open.log.purge(id(1, 20)).await.unwrap();
        let killed = std::fs::read(&path).unwrap();
        open.close();
        killed
    });
    let closed = std::fs::read(&path).unwrap();
    let whole = held(reopened(closed.clone()).unwrap());
    assert_eq!(held(reopened(killed.clone()).unwrap()), whole);
    for (bytes, closed) in [(closed, true), (killed, false)] {
        let pages =
            (0..bytes.len() / 4096).filter(|page| bytes[page * 4096..][..4096] != [0; 4096]);
        // All of the header, and places all over the pages that are in use.
        let places = pages.flat_map(|page| (0..4096).step_by(29).map(move |at| page * 4096 + at));
        let (mut found, mut harmless) = (0, 0);
        let percent: usize = testkit::scaled(100);
        for place in (0..320).chain(places).step_by(100_usize.div_ceil(percent)) {
            let mut damaged = bytes.clone();
            damaged[place] ^= 1 << (place % 8);
            match reopened(damaged) {
                Ok(opened) => {
                    // A node that was killed may have died during its last commit.
                    let held = held(opened);
                    assert!(!closed || held == whole, "another state after a bit at {place}");
                    harmless += 1;
                }
                Err(DiskError::Damaged(_)) => found += 1,
                Err(other) => panic!("a bit at {place}: {other}"),
            }
        }
        assert!(found.min(harmless) > percent.min(100), "{found} found, {harmless} harmless");
    }
}

/// A file that a version wrote, of which only the parts are kept that are not zero, each after its
/// place and length.
fn unpacked(packed: &[u8]) -> Vec<u8> {
    let number = |bytes: &[u8]| u32::from_le_bytes(bytes.try_into().unwrap()) as usize;
    let (length, mut rest) = packed.split_at(4);
    let mut file = vec![0; number(length)];
    while !rest.is_empty() {
        let (start, length) = (number(&rest[..4]), number(&rest[4..8]));
        file[start..start + length].copy_from_slice(&rest[8..8 + length]);
        rest = &rest[8 + length..];
    }
    file
}

/// Written by commit dead436: one by a node that was stopped, one by a node that was killed.
#[test]
fn stores_of_earlier_versions_open() {
    let closed = include_bytes!("../../tests/data/control_store_1_closed.bin").as_slice();
    let killed = include_bytes!("../../tests/data/control_store_1_killed.bin").as_slice();
    for (packed, rate) in [(closed, 1_000_777), (killed, 1_000_776)] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("raft.redb"), unpacked(packed)).unwrap();
        let (disk, held, _) = Disk::open(folder(dir.path()), 1).unwrap();
        let log = Log::new(disk, &held).unwrap();
        assert!(Machine::new(log, &held, Box::new(Nobody)).unwrap().is_some());
        let mut rates = held.log.iter().rev().filter_map(|(_, bytes)| {
            match codec::decode::<super::types::Entry>(bytes).unwrap().payload {
                EntryPayload::Normal(ControlCommand::Settings { settings, .. }) => {
                    Some(settings.resync_bytes_per_second)
                }
                _ => None,
            }
        });
        assert_eq!(rates.next(), Some(rate));
    }
}
