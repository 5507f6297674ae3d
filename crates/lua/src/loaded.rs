//! The libraries that one runtime has loaded. Their functions hold the libraries' variables, so an
//! entry stays exactly as long as its [`Library`] exists.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use mlua::RegistryKey;

use crate::functions::{Function, Library, Registration};

/// The libraries of a runtime.
#[derive(Default)]
pub(crate) struct LoadedLibraries {
    /// By the address of their identity.
    libraries: BTreeMap<usize, Loaded>,
    code_bytes: usize,
}

struct Loaded {
    /// Keeps the address from being reused.
    identity: Weak<()>,
    functions: BTreeMap<String, RegistryKey>,
    code_bytes: usize,
}

fn address(library: &Library) -> usize {
    Arc::as_ptr(&library.identity).addr()
}

impl LoadedLibraries {
    pub(crate) fn contains(&self, library: &Library) -> bool {
        self.libraries.contains_key(&address(library))
    }

    /// The code of a function.
    pub(crate) fn function(&self, library: &Library, name: &str) -> Option<&RegistryKey> {
        self.libraries.get(&address(library))?.functions.get(name)
    }

    /// Adds a library that is not loaded yet, and returns its functions.
    pub(crate) fn insert(&mut self, library: &Library, registered: Registration) -> Vec<Function> {
        let split = |(name, (function, code))| (function, (name, code));
        let (described, functions) = registered.functions.into_iter().map(split).unzip();
        let (identity, code_bytes) = (Arc::downgrade(&library.identity), library.code.len());
        self.libraries.insert(address(library), Loaded { identity, functions, code_bytes });
        self.code_bytes += code_bytes;
        described
    }

    /// Turns the libraries that no longer exist into garbage. Returns whether there were any.
    pub(crate) fn remove_deleted(&mut self) -> bool {
        let before = self.libraries.len();
        self.libraries.retain(|_, loaded| loaded.identity.strong_count() > 0);
        self.code_bytes = self.libraries.values().map(|loaded| loaded.code_bytes).sum();
        self.libraries.len() < before
    }

    /// The length of the bytecode of all libraries.
    pub(crate) fn code_bytes(&self) -> usize {
        self.code_bytes
    }
}
