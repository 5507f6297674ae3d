//! Changes of the libraries of functions, as clients ask for them.

use super::libraries::{Shelf, add};
use super::payload::{Policy, restore};
use crabcache_protocol::command::Args;
use crabcache_protocol::command::session::FunctionOp;

const RESTORE_WORDS: &str = "ERR unknown subcommand or wrong number of arguments for 'restore'. \
                             Try FUNCTION HELP.";
const FLUSH_WORDS: &str =
    "ERR unknown subcommand or wrong number of arguments for 'flush'. Try FUNCTION HELP.";

/// FUNCTION LOAD, DELETE, FLUSH or RESTORE.
#[derive(Clone, Debug)]
pub enum Edit {
    /// A library is added.
    Load {
        /// Its text.
        source: Vec<u8>,
        /// Whether it may replace one with the same name.
        replace: bool,
    },
    /// The library with this name is removed.
    Delete(String),
    /// All are removed.
    Flush,
    /// The libraries of a FUNCTION DUMP are added.
    Restore(Vec<u8>, Policy),
    /// An edit that also succeeds if the cluster has already applied it.
    Repeatable(Box<Edit>),
}

impl Edit {
    /// This edit for a cluster client, which sends it to every primary although the first one
    /// applies it on all nodes.
    #[must_use]
    pub fn repeatable(self) -> Edit {
        Edit::Repeatable(Box::new(self))
    }

    /// The change that a subcommand of FUNCTION makes, whose arguments follow both names; `None` if
    /// it makes none. The error is the text of a reply.
    pub(super) fn read(op: FunctionOp, args: Args<'_>) -> Option<Result<Edit, String>> {
        Some(match op {
            FunctionOp::Load => load(args),
            FunctionOp::Delete => Ok(Edit::Delete(String::from_utf8_lossy(args.get(0)).into())),
            FunctionOp::Flush if args.len() > 1 => Err(FLUSH_WORDS.into()),
            FunctionOp::Flush if !is_flush(args) => {
                Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into())
            }
            FunctionOp::Flush => Ok(Edit::Flush),
            FunctionOp::Restore => policy(args).map(|p| Edit::Restore(args.get(0).to_vec(), p)),
            FunctionOp::List | FunctionOp::Stats | FunctionOp::Kill | FunctionOp::Dump => {
                return None;
            }
        })
    }

    /// Changes these libraries, and returns the name of one that was loaded. The error is the text
    /// of a reply.
    pub(super) fn apply(&self, libraries: &mut Shelf) -> Result<Option<String>, String> {
        match self {
            Edit::Load { source, replace } => return add(libraries, source, *replace).map(Some),
            Edit::Delete(name) => {
                libraries.remove(name).ok_or("ERR Library not found")?;
            }
            Edit::Flush => libraries.clear(),
            Edit::Restore(payload, policy) => *libraries = restore(payload, libraries, *policy)?,
            Edit::Repeatable(edit) => return edit.apply(libraries),
        }
        Ok(None)
    }
}

fn load(args: Args<'_>) -> Result<Edit, String> {
    let (options, source) = (args.take(args.len() - 1), args.get(args.len() - 1));
    let is_replace = |word: &&[u8]| word.eq_ignore_ascii_case(b"replace");
    if let Some(option) = options.iter().find(|word| !is_replace(word)) {
        let option = String::from_utf8_lossy(option);
        return Err(format!("ERR Unknown option given: {option}"));
    }
    Ok(Edit::Load { source: source.to_vec(), replace: !options.is_empty() })
}

fn policy(args: Args<'_>) -> Result<Policy, String> {
    match args.len() {
        1 => Ok(Policy::Append),
        3.. => Err(RESTORE_WORDS.into()),
        _ => Policy::read(args.get(1)).ok_or_else(|| {
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
                .into()
        }),
    }
}

/// Whether the arguments of a FLUSH are valid. Both ways are the same here.
pub(super) fn is_flush(args: Args<'_>) -> bool {
    let word = args.get(0);
    args.is_empty()
        || args.len() == 1
            && (word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async"))
}
