//! Gives all nodes of a cluster the same libraries of functions. The cluster's state has them. Each
//! node takes them over when they change, and proposes what its clients change.

use super::NodeError;
use super::spread::Spread;
use crate::limits::{
    FUNCTION_ATTEMPTS_MAX, FUNCTION_EDITS_MAX, FUNCTION_RETRY_MS, FUNCTION_SPREAD_MS_MAX,
};
use crate::script::Edit;
use crate::worker::{Librarian, LibraryChange, Shared};
use bytes::Bytes;
use cluster::call::CallKind;
use cluster::control::{ControlCommand, ControlState, FunctionsChange, Outcome, Rejection};
use crabcache_common::clock;
use crabcache_common::config;
use crabcache_common::folder;
use crabcache_control::control::{Control, ControlError};
use crabcache_control::peer::{Answer, Endpoint};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::{sleep, timeout};

const SPREAD: Spread = Spread { kind: CallKind::Functions, wait_ms_max: FUNCTION_SPREAD_MS_MAX };
const NO_MEMBER: &str = "this node does not belong to a cluster yet";
/// In the folder of the control plane: the libraries of this node are those of the cluster.
const MARK: &str = "functions.joined";
/// What a node had before it took over the libraries of its cluster.
const FILE: &str = folder::FUNCTIONS_FILE;
const FILE_OLD: &str = "functions.old";
/// The version of the cluster's libraries that [`FILE`] has.
const FILE_VERSION: &str = folder::FUNCTIONS_VERSION_FILE;

/// The libraries of a node of a cluster.
pub(super) struct Functions {
    control: Arc<Control>,
    shared: Arc<Shared>,
    /// `None` if nothing is kept on disk.
    folder: Option<PathBuf>,
    /// The version of the cluster's libraries that this node has.
    taken: watch::Sender<u64>,
    /// Whether the libraries that this node had before are among those of the cluster.
    joined: watch::Sender<bool>,
    /// Held while the libraries are being changed.
    turn: Mutex<()>,
    waiting: Arc<Semaphore>,
}

/// The libraries as the workers know them.
struct Desk {
    functions: Arc<Functions>,
    endpoint: Endpoint,
    runtime: Handle,
}

/// Why libraries do not change.
enum Refusal {
    /// The change is not possible: the text of a reply.
    Edit(String),
    /// Nothing can be decided now.
    Cluster(String),
}

impl Functions {
    /// `folder` is that of the node's data, or empty.
    pub(super) fn new(control: Arc<Control>, shared: Arc<Shared>, folder: &Path) -> Arc<Functions> {
        let folder = (!folder.as_os_str().is_empty()).then(|| folder.to_owned());
        let joined = folder.as_ref().is_some_and(|folder| mark(folder).exists());
        let waiting = Arc::new(Semaphore::new(FUNCTION_EDITS_MAX));
        let (taken, joined) = (watch::Sender::new(0), watch::Sender::new(joined));
        Arc::new(Functions {
            control,
            shared,
            folder,
            taken,
            joined,
            turn: Mutex::default(),
            waiting,
        })
    }

    /// Follows the cluster on a thread of its own, since libraries take time to compile. Nobody
    /// waits for its end.
    pub(super) fn start(
        self: Arc<Functions>,
        endpoint: Endpoint,
        mut stopped: watch::Receiver<bool>,
    ) -> Result<(), NodeError> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let librarian =
            Desk { functions: self.clone(), endpoint, runtime: runtime.handle().clone() };
        let _ = self.shared.others.librarian.set(Arc::new(librarian));
        let follow = move || {
            clock::give_way();
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped.wait_for(|stopped| *stopped) => {}
                    () = self.follow() => {}
                }
            });
        };
        let thread = thread::Builder::new().name("functions".into());
        thread.spawn(follow).map(drop).map_err(NodeError::System)
    }

    /// Takes over the libraries whenever they change, for ever.
    async fn follow(&self) {
        let mut changes = self.control.changes();
        let mut told = None;
        loop {
            changes.mark_unchanged();
            let done = match self.join().await {
                Ok(()) => self.take_over(),
                Err(reason) => Err(reason),
            };
            let Err(reason) = done else {
                let _ = changes.changed().await;
                continue;
            };
            if told.as_ref() != Some(&reason) {
                tracing::warn!(
                    reason,
                    "the cluster's function libraries are not available on this node yet"
                );
                told = Some(reason);
            }
            sleep(Duration::from_millis(FUNCTION_RETRY_MS)).await;
        }
    }

    /// The state of the cluster, if this node belongs to it.
    fn state(&self) -> Option<Arc<ControlState>> {
        let published = self.control.published();
        published.me.map(|_| published.state.clone())
    }

    /// Adds the libraries that this node has from before to those of the cluster, once.
    async fn join(&self) -> Result<(), String> {
        if *self.joined.borrow() || self.state().is_none() {
            return Ok(());
        }
        let _turn = self.turn.lock().await;
        if *self.joined.borrow() {
            return Ok(());
        }
        let mut refused = Vec::new();
        for (name, source, edit) in self.shared.scripting.loads() {
            let added = self.decide(&edit).await;
            let libraries =
                |state: Arc<ControlState>| state.functions.libraries.get(&name).cloned();
            match added {
                Ok(_) => {}
                Err(_) if self.state().and_then(libraries) == Some(source) => {}
                Err(Refusal::Edit(text)) => refused.push(text),
                Err(Refusal::Cluster(reason)) => return Err(reason),
            }
        }
        if let Some(folder) = self.folder.as_ref().filter(|_| !refused.is_empty()) {
            let kept = fs::copy(folder.join(FILE), folder.join(FILE_OLD));
            kept.map_err(|error| format!("cannot write {FILE_OLD}: {error}"))?;
            let reasons = refused.join("; ");
            tracing::warn!(
                reasons,
                "some function libraries of this node differ from the cluster's: see {FILE_OLD}"
            );
        }
        self.joined.send_replace(true);
        Ok(())
    }

    /// Takes over the libraries of the cluster, if there have been any.
    fn take_over(&self) -> Result<(), String> {
        let Some(state) = self.state().filter(|_| *self.joined.borrow()) else { return Ok(()) };
        let functions = &state.functions;
        if functions.version <= *self.taken.borrow() {
            return Ok(());
        }
        self.shared.scripting.follow(functions)?;
        if let Some(mark) = self.folder.as_deref().map(mark).filter(|mark| !mark.exists()) {
            let marked =
                File::create(&mark).and_then(|_| mark.parent().map_or(Ok(()), folder::sync));
            marked.map_err(|error| format!("cannot write {}: {error}", mark.display()))?;
        }
        if let Some(folder) = self.folder.as_deref().filter(|it| version(it) != functions.version) {
            let text = format!("{}\n", functions.version);
            config::replace_file(&folder.join(FILE_VERSION), text.as_bytes())
                .map_err(|reason| format!("cannot write {FILE_VERSION}: {reason}"))?;
        }
        self.taken.send_replace(functions.version);
        Ok(())
    }

    /// Has the cluster decide on a change. Returns the name of a library that was loaded, and the
    /// version that has the change.
    async fn decide(&self, edit: &Edit) -> Result<(Option<String>, u64), Refusal> {
        let mut sent: Option<(FunctionsChange, Option<String>)> = None;
        for _ in 0..FUNCTION_ATTEMPTS_MAX {
            let state = self.state().ok_or_else(|| Refusal::Cluster(NO_MEMBER.into()))?;
            let at = state.functions.version;
            // A change whose outcome was not known may have been made.
            if let Some((_, name)) = sent.take_if(|(change, _)| state.functions.has(change)) {
                return Ok((name, at));
            }
            let planned = self.shared.scripting.plan(&state.functions, edit);
            let (change, name) = planned.map_err(Refusal::Edit)?;
            if change.is_empty() {
                return Ok((name, at));
            }
            let command = ControlCommand::Functions { at, change: change.clone() };
            match self.control.propose(command).await {
                Ok(Outcome::Done) => return Ok((name, at + 1)),
                Ok(Outcome::Rejected(Rejection::Revision)) | Err(ControlError::Unknown) => {
                    sent = Some((change, name));
                    self.newer(at).await;
                }
                Ok(outcome) => return Err(Refusal::Cluster(format!("{outcome:?}"))),
                Err(error) => return Err(Refusal::Cluster(error.to_string())),
            }
        }
        Err(Refusal::Cluster("other nodes are changing them concurrently".into()))
    }

    /// Waits until this node knows of other libraries than these, for a limited time.
    async fn newer(&self, version: u64) {
        let mut changes = self.control.changes();
        let is_newer = |_: &u64| self.state().is_some_and(|s| s.functions.version > version);
        let longest = Duration::from_millis(FUNCTION_RETRY_MS);
        let _ = timeout(longest, changes.wait_for(is_newer)).await;
    }

    /// Waits for the call of another node until these libraries are here.
    pub(super) fn answer(&self, body: Bytes) -> Answer {
        SPREAD.answer(&self.taken, body)
    }
}

impl Desk {
    /// Changes the libraries of all nodes.
    async fn carry_out(&self, edit: &Edit) -> Result<Option<String>, String> {
        let Functions { control, shared, .. } = &*self.functions;
        let unchanged =
            |reason| format!("TRYAGAIN function libraries cannot be changed now: {reason}");
        if control.published().me.is_none() {
            return Err(unchanged(NO_MEMBER.into()));
        }
        self.functions.join().await.map_err(unchanged)?;
        let turn = self.functions.turn.lock().await;
        let decided = self.functions.decide(edit).await;
        drop(turn);
        let (name, version) = decided.map_err(|refusal| match refusal {
            Refusal::Edit(text) => text,
            Refusal::Cluster(reason) => unchanged(reason),
        })?;
        self.functions.take_over().map_err(unchanged)?;
        SPREAD.wait(shared, &self.endpoint, version).await;
        Ok(name)
    }
}

impl Librarian for Desk {
    fn change(self: Arc<Desk>, edit: Edit) -> LibraryChange {
        Box::pin(async move {
            let waiting = self.functions.waiting.clone().try_acquire_owned();
            let Ok(_waits) = waiting else {
                return Err("ERR too many function library changes are pending".into());
            };
            // Compiled where no connection waits for it.
            let runtime = self.runtime.clone();
            let changed = runtime.spawn(async move { self.carry_out(&edit).await });
            changed.await.unwrap_or_else(|_| Err("ERR this node is stopping".into()))
        })
    }
}

/// The file that says that a node has the libraries of its cluster.
pub(super) fn mark(folder: &Path) -> PathBuf {
    folder.join(super::CONTROL_FOLDER).join(MARK)
}

/// The version of the libraries in a data directory; 0 if they are not known to be a cluster's.
fn version(folder: &Path) -> u64 {
    let text = fs::read_to_string(folder.join(FILE_VERSION)).unwrap_or_default();
    text.trim_start_matches('\u{feff}').trim().parse().unwrap_or(0)
}

/// The libraries of the node's last cluster, for a new cluster that forms from its data.
pub(super) fn previous(folder: &Path, shared: &Shared) -> cluster::control::Functions {
    let version = version(folder);
    let loaded = shared.scripting.loads().into_iter().filter(|_| version > 0);
    let libraries = loaded.map(|(name, source, _)| (name, source)).collect();
    cluster::control::Functions { version, libraries }
}

/// Makes the libraries in a data directory the node's own, because it runs without a cluster.
pub(super) fn forget_version(folder: &Path) -> io::Result<()> {
    match fs::remove_file(folder.join(FILE_VERSION)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
