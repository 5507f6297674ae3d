//! The search indexes in the files of Redis.

use bytes::Bytes;
use std::collections::BTreeMap;

/// The search indexes of a Redis, which has them only in database 0.
#[derive(Clone, Debug, Default)]
pub struct RedisIndexes {
    /// The indexes and aliases that the commands of an append-only file have created, by name.
    pub entries: BTreeMap<Vec<u8>, RedisIndex>,
    /// Whether RDB data has further ones, whose definitions are not decoded.
    pub has_undecoded: bool,
}

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RedisIndex {
    /// An index, as the arguments of its FT.CREATE.
    Definition(Vec<Vec<u8>>),
    /// An alias of the index with this name.
    Alias(Vec<u8>),
}

impl RedisIndexes {
    /// Replays a command, given its name in upper case. Returns false if it is of another kind.
    pub(super) fn replay(&mut self, command: &[u8], args: &[Bytes]) -> bool {
        let args = Vec::from_iter(args.iter().map(|arg| &arg[..]));
        // Redis logs internal forms of the commands, and only after they have succeeded.
        match (command.strip_prefix(b"_").unwrap_or(command), &args[..]) {
            (b"FT.CREATE" | b"FT._CREATEIFNX", [name, ..]) => {
                let arguments = args.iter().map(|arg| arg.to_vec()).collect();
                self.entries.insert(name.to_vec(), RedisIndex::Definition(arguments));
            }
            (b"FT.ALTER" | b"FT._ALTERIFNX", [name, rest @ ..]) => {
                let Some(add) = rest.iter().position(|it| it.eq_ignore_ascii_case(b"ADD")) else {
                    return false;
                };
                let name = self.resolve(name);
                if let Some(RedisIndex::Definition(arguments)) = self.entries.get_mut(&name) {
                    arguments.extend(rest[add + 1..].iter().map(|arg| arg.to_vec()));
                }
            }
            (b"FT.DROPINDEX" | b"FT._DROPINDEXIFX" | b"FT.DROP" | b"FT._DROPIFX", [name, ..]) => {
                let name = self.resolve(name);
                self.entries.remove(&name);
                let alias = RedisIndex::Alias(name);
                self.entries.retain(|_, entry| *entry != alias);
            }
            (b"FT.ALIASADD" | b"FT._ALIASADDIFNX" | b"FT.ALIASUPDATE", [alias, name]) => {
                self.entries.insert(alias.to_vec(), RedisIndex::Alias(self.resolve(name)));
            }
            (b"FT.ALIASDEL" | b"FT._ALIASDELIFX", [alias]) => drop(self.entries.remove(*alias)),
            _ => return false,
        }
        true
    }

    /// The name of the index with this name or alias.
    fn resolve(&self, name: &[u8]) -> Vec<u8> {
        match self.entries.get(name) {
            Some(RedisIndex::Alias(index)) => index.clone(),
            _ => name.to_vec(),
        }
    }
}
