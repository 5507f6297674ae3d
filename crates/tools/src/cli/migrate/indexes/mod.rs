//! Search indexes in transfers. `catalog` reads their definitions from a server or a file, and this
//! file creates them on a target with the ordinary commands.

pub(super) mod catalog;

use super::loader::WriteOptions;
use super::server::{Server, Side};
use super::target::{Offer, Target};
use super::{MigrateError, MigrateOptions, Report};
use crate::cli::client::Reply;
use catalog::Catalog;
use clap::ValueEnum;
use cluster::control::IndexEntry;
use cluster::database::Numbering;
use crabcache_protocol::resp::split_command;
use crabcache_wal::wal::backup::{DatabaseMap, quoted};
use search::Definition;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const ACCEPT_LOSS: &str = "To leave the indexes out, add --without indexes";

/// What `--without` can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    Indexes,
}

/// The line that names indexes which are not transferred, given with their databases.
pub(in crate::cli) fn indexes_left_behind<'a>(
    indexes: impl Iterator<Item = (u64, &'a [u8])>,
) -> Option<String> {
    let names = Vec::from_iter(indexes.map(|(database, name)| label(database, name))).join(", ");
    let advice = "create them on the target with FT.CREATE";
    (!names.is_empty()).then(|| format!("search indexes left behind: {names}; {advice}"))
}

fn label(database: u64, name: &[u8]) -> String {
    match database {
        0 => quoted(name),
        _ => format!("{} in database {database}", quoted(name)),
    }
}

/// The line that names the indexes of a catalog as not transferred.
pub(super) fn left_behind(catalog: &Catalog) -> Option<String> {
    let indexes = catalog.iter().filter(|(_, entry)| matches!(entry, IndexEntry::Definition(_)));
    indexes_left_behind(indexes.map(|((database, name), _)| (*database, name.as_slice())))
}

fn refuse(report: &mut Report, what: &str, (database, name): (u64, &[u8]), reason: &str) {
    report.omit(&format!("{what}: {}: {reason}. {ACCEPT_LOSS}", label(database, name)));
}

/// Creates indexes and aliases on a target. Use it before the keys are written, so that the check
/// for evictions covers the memory of the indexes.
pub(super) struct IndexWriter {
    server: Server,
    offer: Offer,
    options: WriteOptions,
    /// The target's entries that are copies of the source's, and may therefore be changed.
    copies: BTreeSet<(u64, Vec<u8>)>,
}

impl IndexWriter {
    pub(super) fn new(target: &Target, offer: Offer, options: WriteOptions) -> IndexWriter {
        let mut server = Server::new(Side::Target, target.server.endpoint.clone());
        server.is_crabcache = target.server.is_crabcache;
        IndexWriter { server, offer, options, copies: BTreeSet::new() }
    }

    /// Copies the indexes of a running server, whose port has this numbering. A further call also
    /// applies the changes since then.
    pub(super) fn copy(
        &mut self,
        (source, numbering): (&mut Server, Numbering),
        options: &MigrateOptions,
        map: &DatabaseMap,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        let is_wanted = |number| map.target(number).is_some();
        if options.without.contains(&Part::Indexes) {
            return Ok(());
        } else if options.pattern.is_some() {
            let ignored = catalog::of_server(source, numbering, &is_wanted, &mut Report::default());
            left_behind(&ignored?).into_iter().for_each(|line| report.note(line));
            return Ok(());
        }
        let mut found = Report::default();
        let catalog = catalog::of_server(source, numbering, &is_wanted, &mut found)?;
        let mut routes = BTreeMap::new();
        for (database, name) in catalog.keys() {
            let reason = match self.offer.route(map, *database) {
                Ok(to) if options.prefix.is_empty() => {
                    routes.insert(*database, to);
                    continue;
                }
                Ok(_) => "its definition does not fit the names that --prefix gives".to_owned(),
                Err(error) => error.to_string(),
            };
            refuse(&mut found, "search indexes", (*database, name), &reason);
        }
        report.add(&found);
        // An index that could not be read is not known to be gone.
        if found.is_complete() && !(catalog.is_empty() && found.has_unchecked()) {
            self.drop_obsolete(&catalog, &routes, report)?;
        }
        self.write(&catalog, &routes, report)
    }

    /// Drops the copies of indexes that the source no longer has.
    fn drop_obsolete(
        &mut self,
        catalog: &Catalog,
        routes: &BTreeMap<u64, u64>,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        let copy_of = |(from, name): &(u64, Vec<u8>)| Some((*routes.get(from)?, name.clone()));
        let wanted = BTreeSet::from_iter(catalog.keys().filter_map(copy_of));
        for copy in &self.copies - &wanted {
            let (database, name) = &copy;
            self.server.select(*database)?;
            match send(&mut self.server, &[b"FT.DROPINDEX", name])? {
                Some(text) => report.problem(format!(
                    "the target keeps the search index {}, which the source has dropped: {text}",
                    label(*database, name)
                )),
                None => drop(self.copies.remove(&copy)),
            }
        }
        Ok(())
    }

    /// Creates the indexes and aliases of the databases that have a route.
    pub(super) fn write(
        &mut self,
        catalog: &Catalog,
        routes: &BTreeMap<u64, u64>,
        report: &mut Report,
    ) -> Result<(), MigrateError> {
        let routed = catalog.iter().filter(|((database, _), _)| routes.contains_key(database));
        let (aliases, definitions): (Vec<_>, Vec<_>) =
            routed.partition(|(_, entry)| matches!(entry, IndexEntry::Alias(_)));
        for (what, entries) in [("search indexes", definitions), ("index aliases", aliases)] {
            if entries.is_empty() {
                continue;
            }
            // Read twice, because replacing an index removes its aliases.
            let is_wanted = |number| routes.values().any(|to| *to == number);
            let (numbering, ignored) = (self.offer.numbering, &mut Report::default());
            let present = catalog::of_server(&mut self.server, numbering, &is_wanted, ignored)?;
            let mut count = 0;
            for ((from, name), entry) in entries {
                let copy = (routes[from], name.clone());
                let is_present = present.get(&copy).is_some_and(|it| is_same(it, entry));
                if !is_present && !self.options.is_dry_run {
                    let replace = self.options.replace || self.copies.contains(&copy);
                    self.server.select(copy.0)?;
                    if let Some(text) = create(&mut self.server, name, entry, replace)? {
                        refuse(report, what, (*from, name), &text);
                        continue;
                    }
                }
                self.copies.insert(copy);
                count += 1;
            }
            if count > 0 {
                report.note(format!("{what}: {count}"));
            }
        }
        Ok(())
    }
}

/// Whether two entries have the same meaning. A definition can be spelled in many ways.
fn is_same(a: &IndexEntry, b: &IndexEntry) -> bool {
    let canonical = |entry: &IndexEntry| match entry {
        IndexEntry::Definition(_) => Some(Definition::from_bytes(entry.text()).ok()?.to_bytes()),
        IndexEntry::Alias(_) => None,
    };
    a == b || canonical(a).is_some_and(|a| canonical(b) == Some(a))
}

/// Sends a command, and returns the server's refusal, if any.
fn send(server: &mut Server, words: &[&[u8]]) -> Result<Option<String>, MigrateError> {
    Ok(match server.read(&[words])?.pop() {
        Some(Reply::Error(text)) if text.starts_with("ERR unknown command") => {
            Some("the target has no search commands".into())
        }
        Some(Reply::Error(text)) => Some(text),
        _ => None,
    })
}

/// Creates an index or alias. Returns the target's refusal, if any.
fn create(
    server: &mut Server,
    name: &[u8],
    entry: &IndexEntry,
    replace: bool,
) -> Result<Option<String>, MigrateError> {
    let mut words: Vec<&[u8]> = match entry {
        IndexEntry::Alias(index) if replace => {
            return send(server, &[b"FT.ALIASUPDATE", name, index]);
        }
        // A catalog that was read with FT.INFO lacks the aliases.
        IndexEntry::Alias(index) if index_of(server, name)?.as_ref() == Some(index) => {
            return Ok(None);
        }
        IndexEntry::Alias(index) => vec![b"FT.ALIASADD", name, index],
        IndexEntry::Definition(_) => match split_command(entry.text()) {
            // A file must not be able to run any other command.
            Some(words) if words.starts_with(&[b"FT.CREATE", name]) => words,
            _ => return Ok(Some("its definition is invalid".into())),
        },
    };
    if !server.is_crabcache {
        order_flags(&mut words);
    }
    match send(server, &words)? {
        Some(text) if text.contains("already exists") && replace => {
            // Dropping an alias's name would drop the index to which it refers.
            if send(server, &[b"FT.ALIASDEL", name])?.is_some()
                && let Some(refusal) = send(server, &[b"FT.DROPINDEX", name])?
            {
                return Ok(Some(refusal));
            }
            send(server, &words)
        }
        Some(text) if text.contains("already exists") => {
            Ok(Some("the target's definition may differ; --replace overwrites it".into()))
        }
        refusal => Ok(refusal),
    }
}

/// The name of the index that an alias refers to, if the server has that alias.
fn index_of(server: &mut Server, alias: &[u8]) -> Result<Option<Vec<u8>>, MigrateError> {
    let name = server.call(&[b"FT.INFO", alias])?.field("index_name");
    Ok(name.and_then(|name| name.into_text().ok()).map(String::into_bytes))
}

/// Moves the flags that Redis accepts only at the end of a field, although FT.INFO lists them
/// earlier. A word beside `AS` is a name.
fn order_flags(words: &mut [&[u8]]) {
    const LAST: [&[u8]; 3] = [b"SORTABLE", b"UNF", b"NOINDEX"];
    const EARLIER: [&[u8]; 5] =
        [b"NOSTEM", b"CASESENSITIVE", b"WITHSUFFIXTRIE", b"INDEXEMPTY", b"INDEXMISSING"];
    let is_misplaced = |words: &[&[u8]], at: usize| {
        LAST.contains(&words[at - 1])
            && EARLIER.contains(&words[at])
            && words[at - 2] != b"AS"
            && words.get(at + 1).is_none_or(|next| *next != b"AS")
    };
    let fields = words.iter().position(|word| *word == b"SCHEMA").map_or(usize::MAX, |at| at + 2);
    while let Some(at) = (fields..words.len()).find(|at| is_misplaced(words, *at)) {
        words.swap(at - 1, at);
    }
}

#[cfg(test)]
mod tests {
    use super::order_flags;

    #[test]
    fn flags_get_the_order_that_redis_needs() {
        let text = "FT.CREATE i SCHEMA a AS a TEXT SORTABLE UNF NOSTEM INDEXEMPTY NOINDEX \
            NOSTEM AS b TAG";
        let mut words = Vec::from_iter(text.split(' ').map(str::as_bytes));
        order_flags(&mut words);
        let expected = "FT.CREATE i SCHEMA a AS a TEXT NOSTEM INDEXEMPTY SORTABLE UNF NOINDEX \
            NOSTEM AS b TAG";
        assert_eq!(words.join(&b' '), expected.as_bytes());
    }
}
