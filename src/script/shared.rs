//! The libraries of functions of a node that belongs to a cluster, whose state has their sources.

use super::libraries::{Shelf, TIMEOUT, learn, unloaded};
use super::payload::{Policy, restore};
use super::{Edit, Scripting};
use crate::limits::{FUNCTION_FOLLOW_MS_MAX, LIBRARIES_MAX};
use cluster::control::{
    FUNCTIONS_BYTES_MAX, FUNCTIONS_CHANGE_BYTES_MAX, Functions, FunctionsChange, Source,
};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::FunctionOp;
use scripts::Library;
use std::sync::Arc;

impl Scripting {
    /// The change that a subcommand of FUNCTION makes, whose arguments follow both names; `None` if
    /// it makes none. The error is the text of a reply.
    pub fn edit(&self, op: FunctionOp, args: Args<'_>) -> Option<Result<Edit, String>> {
        Edit::read(op, args)
    }

    /// Changes the libraries of this node only. Returns the name of a library that was loaded; the
    /// error is the text of a reply.
    ///
    /// # Errors
    /// When the libraries do not allow it, or cannot be saved.
    pub fn change(&self, edit: &Edit) -> Result<Option<String>, String> {
        let _reserved = self.compiler_memory.for_edit(edit)?;
        self.libraries.change(|libraries| edit.apply(libraries))
    }

    /// What a change means for the libraries of the cluster, with the name of a library that is
    /// loaded. The error is the text of a reply.
    ///
    /// # Errors
    /// When the libraries do not allow it, or would be too large.
    pub fn plan(
        &self,
        functions: &Functions,
        edit: &Edit,
    ) -> Result<(FunctionsChange, Option<String>), String> {
        let before = self.compiled(functions)?;
        let _reserved = self.compiler_memory.for_edit(edit)?;
        let mut after = before.clone();
        let name =
            edit.apply(&mut after).or_else(|text| self.repeated(edit, &before).ok_or(text))?;
        let gone = before.keys().filter(|name| !after.contains_key(*name));
        let mut change: FunctionsChange = gone.map(|name| (name.clone(), None)).collect();
        for (name, library) in &after {
            if before.get(name).is_none_or(|known| known.source != library.source) {
                change.insert(name.clone(), Some(Source(library.source.clone())));
            }
        }
        if functions.with(&change).is_none() || after.len() > LIBRARIES_MAX {
            let (all, once) = (FUNCTIONS_BYTES_MAX >> 10, FUNCTIONS_CHANGE_BYTES_MAX >> 10);
            return Err(format!(
                "OOM function libraries in a cluster are limited to {all} KiB in total and {once} \
                 KiB per change"
            ));
        }
        Ok((change, name))
    }

    /// The result of a repeatable edit, if `libraries` show that it has been applied.
    fn repeated(&self, edit: &Edit, libraries: &Shelf) -> Option<Option<String>> {
        let Edit::Repeatable(edit) = edit else { return None };
        match &**edit {
            Edit::Load { source, .. } => {
                let mut loaded = libraries.values().filter(|library| library.is_loaded());
                let same = loaded.find(|library| *library.source == **source)?;
                Some(Some(same.name.clone()))
            }
            Edit::Delete(name) => self.libraries.had(name).then_some(None),
            Edit::Restore(payload, _) => {
                let restored = restore(payload, libraries, Policy::Replace).ok()?;
                (sources(&restored) == sources(libraries)).then_some(None)
            }
            Edit::Flush | Edit::Repeatable(_) => None,
        }
    }

    /// Takes over the libraries of the cluster in memory, and returns whether they have changed.
    ///
    /// # Errors
    /// Why this is not possible now, for people.
    pub fn follow(&self, functions: &Functions) -> Result<bool, String> {
        let next = self.compiled(functions)?;
        let is_change = sources(&self.libraries.all()) != sources(&next);
        if is_change {
            self.libraries.install(next);
        }
        Ok(is_change)
    }

    /// Writes the libraries that [`Scripting::follow`] has installed to a data directory.
    ///
    /// # Errors
    /// When the disk refuses that.
    pub fn save_libraries(&self, folder: &std::path::Path) -> std::io::Result<()> {
        self.libraries.save_in(folder)
    }

    /// The libraries of this node by name, each with what adds it to others.
    pub fn loads(&self) -> Vec<(String, Source, Edit)> {
        let load = |(name, library): (String, Arc<Library>)| {
            let edit = Edit::Load { source: library.source.to_vec(), replace: false };
            (name, Source(library.source.clone()), edit)
        };
        self.libraries.all().into_iter().map(load).collect()
    }

    /// The libraries of the cluster, of which only those are compiled that this node does not have.
    fn compiled(&self, functions: &Functions) -> Result<Shelf, String> {
        let known = self.libraries.all();
        let compiled = |(name, source): (&String, &Source)| {
            let same = known.get(name).filter(|library| library.source == source.0);
            let library = match same {
                Some(library) => library.clone(),
                None => Arc::new(match learn(&source.0, FUNCTION_FOLLOW_MS_MAX) {
                    // After a timeout the machine may only have stalled, so the caller tries again.
                    Err(reason) if !reason.contains(TIMEOUT) => unloaded(&source.0, &reason)?,
                    learned => learned?,
                }),
            };
            Ok((name.clone(), library))
        };
        functions.libraries.iter().map(compiled).collect()
    }
}

fn sources(libraries: &Shelf) -> Vec<Arc<[u8]>> {
    libraries.values().map(|library| library.source.clone()).collect()
}
