//! The libraries of functions that a node has, in memory and in a file.

use super::callbacks::library_uses_only_keys;
use super::host::log_line;
use super::payload;
use crate::limits::{
    FUNCTION_FOLLOW_MS_MAX, FUNCTION_LOAD_MS_MAX, LIBRARIES_BYTES_MAX, LIBRARIES_MAX,
    SCRIPT_BYTES_MAX,
};
use crabcache_common::clock;
use crabcache_common::folder;
use parking_lot::RwLock;
use scripts::{Bounds, Flags, ForeignServer, Host, Library, Reply, Runtime, Sha1};
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The file in the data folder, in the format of FUNCTION DUMP.
const FILE: &str = folder::FUNCTIONS_FILE;
const REMEDY: &str = "correct it with FUNCTION LOAD REPLACE, or remove it with FUNCTION DELETE";
/// The reason why a library was stopped while it loaded.
pub(super) const TIMEOUT: &str = "FUNCTION LOAD timeout";

/// The libraries of a node.
#[derive(Debug, Default)]
pub(super) struct Libraries {
    kept: RwLock<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    libraries: Shelf,
    /// Their functions, sorted by [`folded`] name.
    functions: Vec<Arc<Found>>,
    /// Digests of the names of the last [`LIBRARIES_MAX`] libraries that were removed.
    removed: VecDeque<Sha1>,
    /// `None` if they are kept in memory only.
    folder: Option<PathBuf>,
}

/// Libraries by their names.
pub(super) type Shelf = BTreeMap<String, Arc<Library>>;

/// A function with its library.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) library: Arc<Library>,
    pub(super) name: String,
    pub(super) flags: Flags,
    /// Whether it is known to use only the keys that it is called with.
    pub(super) is_modest: bool,
}

/// A name in a form in which case does not matter.
fn folded(name: &[u8]) -> impl Iterator<Item = u8> {
    name.iter().map(u8::to_ascii_lowercase)
}

impl Kept {
    /// Replaces the libraries, and remembers those that are removed.
    fn install(&mut self, libraries: Shelf) {
        for name in self.replace(libraries).keys() {
            if !self.libraries.contains_key(name) {
                self.removed.push_front(Sha1::of(name.as_bytes()));
            }
        }
        self.removed.truncate(LIBRARIES_MAX);
    }

    fn find(&self, name: &[u8]) -> Option<&Arc<Found>> {
        let is_before = |found: &Arc<Found>| folded(found.name.as_bytes()).lt(folded(name));
        let found = self.functions.get(self.functions.partition_point(is_before))?;
        found.name.as_bytes().eq_ignore_ascii_case(name).then_some(found)
    }

    /// Replaces the libraries, and returns the old ones.
    fn replace(&mut self, libraries: Shelf) -> Shelf {
        let mut functions = std::mem::take(&mut self.functions);
        let has = |shelf: &Shelf, library: &Arc<Library>| {
            shelf.get(&library.name).is_some_and(|known| Arc::ptr_eq(known, library))
        };
        functions.retain(|found| has(&libraries, &found.library));
        for library in libraries.values().filter(|library| !has(&self.libraries, library)) {
            for (line, reason) in library.pitfalls() {
                let library = &library.name;
                tracing::warn!(library, line, reason, "a function library may give wrong results");
            }
            let is_modest = library_uses_only_keys(&library.source);
            functions.extend(library.functions.iter().map(|function| {
                let (name, flags) = (function.name.clone(), function.flags);
                Arc::new(Found { library: library.clone(), name, flags, is_modest })
            }));
        }
        functions.sort_by(|a, b| folded(a.name.as_bytes()).cmp(folded(b.name.as_bytes())));
        self.functions = functions;
        std::mem::replace(&mut self.libraries, libraries)
    }
}

impl Libraries {
    /// See [`Scripting::keep_in`](super::Scripting::keep_in).
    pub(super) fn keep_in(&self, folder: &Path) -> Result<(), String> {
        let mut kept = self.kept.write();
        kept.folder = Some(folder.to_owned());
        let payload = match fs::read(folder.join(FILE)) {
            Ok(payload) => payload,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(format!("cannot read {FILE}: {error}")),
        };
        let unreadable = |text| format!("cannot load {FILE}: {text}");
        let mut libraries = Shelf::new();
        for source in payload::sources(&payload).map_err(unreadable)? {
            let loaded = learn(&source, FUNCTION_FOLLOW_MS_MAX);
            if let Err(reason) = loaded.and_then(|library| put(&mut libraries, library)) {
                // After a timeout the machine may only have stalled, and the next start may work.
                if reason.contains(TIMEOUT) {
                    return Err(unreadable(reason));
                }
                let library = unloaded(&source, &reason).map_err(unreadable)?;
                libraries.insert(library.name.clone(), Arc::new(library));
            }
        }
        kept.replace(libraries);
        Ok(())
    }

    /// The function with this name, in which case does not matter.
    pub(super) fn find(&self, name: &[u8]) -> Option<Arc<Found>> {
        self.kept.read().find(name).cloned()
    }

    /// The error for a function that no library has registered.
    #[cold]
    pub(super) fn not_found(&self) -> String {
        let kept = self.kept.read();
        match kept.libraries.values().find(|library| !library.is_loaded()) {
            None => "ERR Function not found".into(),
            Some(library) => format!(
                "ERR Function not found. The stored library '{}' failed to load: {REMEDY}",
                library.name
            ),
        }
    }

    /// All libraries, as they are now.
    pub(super) fn all(&self) -> Shelf {
        self.kept.read().libraries.clone()
    }

    /// Whether this node has a library with this name, or removed one recently.
    pub(super) fn had(&self, name: &str) -> bool {
        let kept = self.kept.read();
        kept.libraries.contains_key(name) || kept.removed.contains(&Sha1::of(name.as_bytes()))
    }

    /// Changes the libraries, on disk first. The error is the text of a reply.
    pub(super) fn change<T>(
        &self,
        change: impl FnOnce(&mut Shelf) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut kept = self.kept.write();
        let mut libraries = kept.libraries.clone();
        let result = change(&mut libraries)?;
        if let Some(folder) = &kept.folder {
            save(folder, &libraries)
                .map_err(|error| format!("ERR cannot save the function libraries: {error}"))?;
        }
        kept.install(libraries);
        Ok(result)
    }

    /// Replaces the libraries in memory, for a change that the cluster has stored already.
    pub(super) fn install(&self, libraries: Shelf) {
        self.kept.write().install(libraries);
    }

    /// Writes the libraries to a data directory.
    pub(super) fn save_in(&self, folder: &Path) -> io::Result<()> {
        save(folder, &self.all())
    }
}

fn save(folder: &Path, libraries: &Shelf) -> io::Result<()> {
    folder::replace(&folder.join(FILE), &payload::dump(libraries))
}

/// Returns a function that checks whether a node can load a library beside those that it has
/// accepted so far.
pub(crate) fn library_check() -> impl FnMut(&[u8]) -> Result<(), String> {
    let mut accepted = Shelf::new();
    move |source| add(&mut accepted, source, false).map(drop)
}

/// Checks that Redis can run the top level of a library.
pub(crate) fn check_for_redis(source: &[u8]) -> Result<(), String> {
    check_foreign(source, ForeignServer::Redis)
}

/// Checks that Valkey can run the top level of a library.
pub(crate) fn check_for_valkey(source: &[u8]) -> Result<(), String> {
    check_foreign(source, ForeignServer::Valkey)
}

fn check_foreign(source: &[u8], server: ForeignServer) -> Result<(), String> {
    let result =
        runtime(FUNCTION_FOLLOW_MS_MAX)?.check_foreign_library(&mut NoCommands, source, server);
    result.map_err(|text| text.replace("ERR Error registering functions: ERR ", ""))
}

/// Compiles a library and adds it to others. The error is the text of a reply.
pub(super) fn add(libraries: &mut Shelf, source: &[u8], replace: bool) -> Result<String, String> {
    let library = learn(source, FUNCTION_LOAD_MS_MAX)?;
    if !replace && libraries.contains_key(&library.name) {
        return Err(format!("ERR Library '{}' already exists", library.name));
    }
    put(libraries, library)
}

/// Adds a library to others, of which it replaces the one with its name. The error is the text of a
/// reply.
pub(super) fn put(libraries: &mut Shelf, library: Library) -> Result<String, String> {
    let others = libraries.values().filter(|other| other.name != library.name);
    let mut known = others.clone().flat_map(|other| &other.functions);
    if let Some(function) = known
        .find(|known| library.functions.iter().any(|f| f.name.eq_ignore_ascii_case(&known.name)))
    {
        return Err(format!("ERR Function {} already exists", function.name));
    }
    let bytes: usize = others.clone().map(|other| other.bytes()).sum();
    if others.count() >= LIBRARIES_MAX || bytes + library.bytes() > LIBRARIES_BYTES_MAX {
        return Err("OOM the memory limit for function libraries is reached".into());
    }
    let name = library.name.clone();
    libraries.insert(name.clone(), Arc::new(library));
    Ok(name)
}

/// Compiles a library in a runtime of its own, to learn its functions, for at most `ms_max`.
pub(super) fn learn(source: &[u8], ms_max: u64) -> Result<Library, String> {
    runtime(ms_max)?.load_library(&mut NoCommands, source)
}

/// Keeps a stored library that fails to load, such as one that an earlier release accepted. The
/// node has to serve, because only a running node lets an operator read and replace the library.
pub(super) fn unloaded(source: &[u8], reason: &str) -> Result<Library, String> {
    let library = Library::unloaded(source)?;
    tracing::error!(
        library = library.name,
        reason,
        "a stored function library failed to load, so its functions are missing: {REMEDY}"
    );
    Ok(library)
}

/// A runtime for loading one library, which stops it after `ms_max`.
fn runtime(ms_max: u64) -> Result<Runtime, String> {
    let end = clock::monotonic_nanos() + ms_max * 1_000_000;
    let bounds = Bounds { run_bytes_max: SCRIPT_BYTES_MAX, ..Bounds::default() };
    Runtime::new(bounds, move || {
        let is_late = clock::monotonic_nanos() > end;
        if is_late { ControlFlow::Break(TIMEOUT) } else { ControlFlow::Continue(()) }
    })
    .map_err(|reason| format!("ERR cannot load the library: {reason}"))
}

/// The host of a library that is loaded: it has no commands.
struct NoCommands;

impl Host for NoCommands {
    fn call(&mut self, _args: &[&[u8]]) -> Reply {
        Reply::Null
    }
    fn log(&mut self, _level: u8, text: &[u8]) {
        tracing::info!("library: {}", log_line(text));
    }
    fn now_ms(&self) -> u64 {
        clock::now().0
    }
    fn set_resp(&mut self, _version: u8) {}
}
