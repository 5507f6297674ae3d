//! The scripts that a worker has run lately, so that it finds them without hashing their source and
//! without a lock that all workers share.

use super::Scripting;
use super::reach::uses_only_keys;
use crate::limits::SCRIPTS_RECENT_MAX;
use scripts::{LOADED_MAX, Origin, Script, Sha1};
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

/// A script that is ready to run.
#[derive(Debug)]
pub(super) struct Ready {
    pub(super) script: Arc<Script>,
    /// Its SHA-1 as clients write it.
    name: String,
    /// Whether it uses only the keys that it declares.
    is_modest: Cell<bool>,
}

impl Ready {
    /// Whether it is known to use only KEYS.
    pub(super) fn is_modest(&self) -> bool {
        self.is_modest.get()
    }
}

/// What a worker remembers of scripts.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// The newest first. The node knows all of them while it has this version.
    ready: VecDeque<Rc<Ready>>,
    version: u64,
    /// Whether scripts use only the keys that they declare.
    modest: BTreeMap<Sha1, bool>,
    /// Scripts that are found even after the node has forgotten them.
    pub(super) pinned: Vec<Rc<Ready>>,
}

impl Recent {
    /// The script with this source, which the node knows from now on. The error is the text of a
    /// reply.
    pub(super) fn with_source(
        &mut self,
        scripting: &Scripting,
        source: &[u8],
    ) -> Result<Rc<Ready>, String> {
        match self.find(scripting, |ready| *ready.script.source == *source) {
            Some(ready) => Ok(ready),
            None => Ok(self.add(scripting.script(source, Origin::Executed)?)),
        }
    }

    /// The script with this SHA-1, if the node knows it or it is pinned.
    pub(super) fn named(&mut self, scripting: &Scripting, name: &[u8]) -> Option<Rc<Ready>> {
        let is_it = |ready: &&Rc<Ready>| ready.name.as_bytes().eq_ignore_ascii_case(name);
        self.find(scripting, |ready| ready.name.as_bytes() == name)
            .or_else(|| Some(self.add(scripting.named(name)?)))
            .or_else(|| self.pinned.iter().find(is_it).cloned())
    }

    /// A script has used a key that it did not declare.
    pub(super) fn went_outside(&mut self, ready: &Ready) {
        ready.is_modest.set(false);
        self.modest.insert(ready.script.sha1, false);
    }

    fn find(&mut self, scripting: &Scripting, is_it: impl Fn(&Ready) -> bool) -> Option<Rc<Ready>> {
        let version = scripting.version();
        if std::mem::replace(&mut self.version, version) != version {
            self.ready.clear();
        }
        self.ready.iter().find(|ready| is_it(ready)).cloned()
    }

    fn add(&mut self, script: Arc<Script>) -> Rc<Ready> {
        // Its name was written in capitals.
        if let Some(ready) = self.ready.iter().find(|ready| ready.script.sha1 == script.sha1) {
            return ready.clone();
        }
        if self.modest.len() >= LOADED_MAX {
            self.modest.clear();
        }
        let is_modest =
            *self.modest.entry(script.sha1).or_insert_with(|| uses_only_keys(&script.source));
        let name = script.sha1.to_string();
        let ready = Rc::new(Ready { script, name, is_modest: Cell::new(is_modest) });
        self.ready.truncate(SCRIPTS_RECENT_MAX - 1);
        self.ready.push_front(ready.clone());
        ready
    }
}
