//! Gives all nodes of a cluster the same libraries of functions. The cluster's state has them. Each
//! node takes them over when they change, and proposes what its clients change.

use crate::limits::FUNCTION_EDITS_MAX;
use crate::replicated::{Plan, Refusal, Replicated};
use crate::script::Edit;
use crate::worker::{Document, Librarian, LibraryChange, Shared};
use cluster::control::{ControlCommand, ControlState};
use crabcache_common::clock;
use crabcache_common::config;
use crabcache_common::folder;
use std::fs::{self, File};
use std::future::ready;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, watch};

/// In the folder of the control plane: the libraries of this node are those of the cluster.
const MARK: &str = "functions.joined";
/// What a node had before it took over the libraries of its cluster.
const FILE: &str = folder::FUNCTIONS_FILE;
const FILE_OLD: &str = "functions.old";
/// The version of the cluster's libraries that [`FILE`] has.
const FILE_VERSION: &str = folder::FUNCTIONS_VERSION_FILE;

/// The libraries of a node of a cluster.
pub(super) struct Functions {
    pub(super) replicated: Replicated,
    shared: Arc<Shared>,
    /// `None` if nothing is kept on disk.
    folder: Option<PathBuf>,
    /// Whether the libraries that this node had before are among those of the cluster.
    is_joined: Mutex<bool>,
}

/// Passes the changes of clients to the thread that compiles libraries.
struct Desk {
    functions: Arc<Functions>,
    runtime: Handle,
    waiting: Semaphore,
}

impl Functions {
    /// `folder` is that of the node's data, or empty.
    pub(super) fn new(shared: &Arc<Shared>, folder: &Path) -> Arc<Functions> {
        let folder = (!folder.as_os_str().is_empty()).then(|| folder.to_owned());
        let is_joined = Mutex::new(folder.as_ref().is_some_and(|folder| mark(folder).exists()));
        let replicated = Replicated::new(Document::Functions, shared);
        Arc::new(Functions { replicated, shared: shared.clone(), folder, is_joined })
    }

    /// Follows the cluster on a thread of its own, since libraries take time to compile.
    pub(super) fn start(
        self: &Arc<Functions>,
        stopped: watch::Receiver<bool>,
    ) -> io::Result<Arc<dyn Librarian>> {
        let (this, waiting) = (self.clone(), Semaphore::new(FUNCTION_EDITS_MAX));
        let runtime = super::spawn_detached("functions", stopped, async move {
            clock::give_way();
            this.replicated.follow(|_| this.adopt()).await;
        })?;
        Ok(Arc::new(Desk { functions: self.clone(), runtime, waiting }))
    }

    /// Adds the libraries that this node has from before to those of the cluster, once. The error
    /// is the text of a reply.
    async fn join(&self) -> Result<(), String> {
        let mut is_joined = self.is_joined.lock().await;
        if *is_joined {
            return Ok(());
        }
        let mut refused = Vec::new();
        for (name, source, edit) in self.shared.scripting.loads() {
            let plan = |state: Arc<ControlState>| match state.functions.libraries.get(&name) {
                Some(known) if *known == source => ready(Ok((None, None))),
                _ => ready(self.plan(&edit, &state)),
            };
            match self.replicated.commit(plan).await {
                Ok(_) => {}
                Err(Refusal::Invalid(text)) => refused.push(text),
                Err(Refusal::Cluster(text)) => return Err(text),
            }
        }
        if let Some(folder) = self.folder.as_ref().filter(|_| !refused.is_empty()) {
            let kept = fs::copy(folder.join(FILE), folder.join(FILE_OLD));
            kept.map_err(|error| format!("TRYAGAIN cannot write {FILE_OLD}: {error}"))?;
            let reasons = refused.join("; ");
            tracing::warn!(
                reasons,
                "some function libraries of this node differ from the cluster's: see {FILE_OLD}"
            );
        }
        *is_joined = true;
        Ok(())
    }

    /// Takes over the libraries of the cluster, if there have been any.
    async fn adopt(&self) -> Result<(), String> {
        self.join().await?;
        let functions = self.replicated.state()?.functions.clone();
        if functions.version == 0 {
            return Ok(());
        }
        let is_change = self.shared.scripting.follow(&functions)?;
        // Raft has stored them, so they are in force even if the files cannot be written.
        self.replicated.set_in_force(functions.version);
        let Some(folder) = &self.folder else { return Ok(()) };
        let is_outdated = version(folder) != functions.version;
        if is_change || is_outdated {
            let saved = self.shared.scripting.save_libraries(folder);
            saved.map_err(|error| format!("cannot write {FILE}: {error}"))?;
        }
        let mark = mark(folder);
        if !mark.exists() {
            let marked =
                File::create(&mark).and_then(|_| mark.parent().map_or(Ok(()), folder::sync));
            marked.map_err(|error| format!("cannot write {}: {error}", mark.display()))?;
        }
        if is_outdated {
            let text = format!("{}\n", functions.version);
            config::replace_file(&folder.join(FILE_VERSION), text.as_bytes())
                .map_err(|reason| format!("cannot write {FILE_VERSION}: {reason}"))?;
        }
        Ok(())
    }

    /// The result is the name of a library that is loaded.
    fn plan(&self, edit: &Edit, state: &ControlState) -> Plan<Option<String>> {
        let (change, name) = self.shared.scripting.plan(&state.functions, edit)?;
        Ok((Some(ControlCommand::Functions { at: state.functions.version, change }), name))
    }
}

impl Librarian for Desk {
    fn change(self: Arc<Desk>, edit: Edit) -> LibraryChange {
        Box::pin(async move {
            let Ok(_waits) = self.waiting.try_acquire() else {
                return Err("ERR too many function library changes are pending".into());
            };
            let this = self.functions.clone();
            // Compiled where no connection waits for it.
            let changed = self.runtime.spawn(async move {
                this.join().await?;
                this.replicated.change(|state| ready(this.plan(&edit, &state))).await
            });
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
    let text = config::text::read(&folder.join(FILE_VERSION)).unwrap_or_default();
    text.trim().parse().unwrap_or(0)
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
