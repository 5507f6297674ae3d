//! Reads the search indexes of a running server or of a file.

use crate::cli::client::Reply;
use crate::cli::migrate::server::Server;
use crate::cli::migrate::{MigrateError, Report};
use cluster::control::{IndexEntry, Indexes, Source};
use cluster::database::Numbering;
use crabcache_protocol::resp::write_command;
use crabcache_wal::wal::backup::{Contents, RedisIndex};
use crabcache_wal::wal::indexes::decode;
use std::collections::BTreeMap;

/// Indexes and aliases, by the number that SELECT takes for their database and by their name.
pub(in crate::cli::migrate) type Catalog = BTreeMap<(u64, Vec<u8>), IndexEntry>;

type Words = Vec<Vec<u8>>;

/// The indexes whose definitions can be read from a file.
pub(in crate::cli::migrate) fn of_file(contents: &Contents) -> Catalog {
    let own = contents.appendix.indexes.iter().flat_map(|all| shown(all, Numbering::default()));
    let of_redis = contents.redis_indexes.entries.iter().map(|(name, index)| {
        let entry = match index {
            RedisIndex::Definition(rest) => {
                definition(&[&[b"FT.CREATE".to_vec()], &rest[..]].concat())
            }
            RedisIndex::Alias(index) => IndexEntry::Alias(index.clone()),
        };
        ((0, name.clone()), entry)
    });
    own.chain(of_redis).collect()
}

/// The entry for an index, given its FT.CREATE.
fn definition(command: &[Vec<u8>]) -> IndexEntry {
    let mut text = Vec::new();
    write_command(command.iter().map(Vec::as_slice), &mut text);
    IndexEntry::Definition(Source(text.into()))
}

fn shown(indexes: &Indexes, numbering: Numbering) -> Catalog {
    let entries = indexes.entries.iter().filter_map(|((database, name), entry)| {
        Some(((numbering.shown(*database)?.into(), name.clone()), entry.clone()))
    });
    entries.collect()
}

/// The indexes in the wanted databases of a server. Reports those that cannot be read.
pub(super) fn of_server(
    server: &mut Server,
    numbering: Numbering,
    is_wanted: &dyn Fn(u64) -> bool,
    report: &mut Report,
) -> Result<Catalog, MigrateError> {
    if server.is_crabcache
        && let Some(Reply::Bulk(bytes)) = server.read(&[[b"BACKUP".as_slice(), b"INDEXES"]])?.pop()
        && let Ok(indexes) = decode(&bytes)
    {
        let mut catalog = shown(&indexes, numbering);
        catalog.retain(|(database, _), _| is_wanted(*database));
        return Ok(catalog);
    }
    // Redis indexes only database 0, but lists those indexes in every database.
    let databases = numbering.databases().take(if server.is_crabcache { usize::MAX } else { 1 });
    let numbers = databases.filter_map(|database| numbering.shown(database)).map(u64::from);
    let mut catalog = Catalog::new();
    for number in numbers.filter(|number| is_wanted(*number)) {
        let selected = server.call(&[b"SELECT", number.to_string().as_bytes()])?;
        if number > 0 && matches!(selected, Reply::Error(_)) {
            continue;
        }
        for name in list(server, report)? {
            match describe(server, &name)? {
                Ok(entry) => drop(catalog.insert((number, name), entry)),
                Err(reason) => super::refuse(report, "search indexes", (number, &name), &reason),
            }
        }
    }
    if !catalog.is_empty() {
        report.not_checked(match server.is_crabcache {
            true => "whether the search indexes have aliases; the user needs +backup|indexes",
            false => {
                "whether the search indexes have aliases, synonyms or phonetic fields, which \
                 FT.INFO does not show; create aliases on the target with FT.ALIASADD"
            }
        });
    }
    // The next connection selects the server's usual database again.
    server.disconnect();
    Ok(catalog)
}

/// The names of the indexes in the selected database.
fn list(server: &mut Server, report: &mut Report) -> Result<Words, MigrateError> {
    let reply = server.read(&[[b"FT._LIST".as_slice()]])?.remove(0);
    // A server without search lacks both the command and the field of INFO.
    let may_lack_search = matches!(&reply, Reply::Error(text) if text.starts_with("ERR"));
    let problem = match reply {
        Reply::Error(text) if text.starts_with("NOPERM") => {
            "the user needs +ft._list +ft.info".to_owned()
        }
        Reply::Error(text) => text,
        reply => match words(&reply) {
            Some(names) => return Ok(names),
            None => "its reply to FT._LIST is invalid".to_owned(),
        },
    };
    let count = server.info(&[b"everything"])?.number("search_number_of_indexes");
    if count.map_or(!may_lack_search, |count| count > 0) {
        report.not_checked(&format!("whether the source has search indexes; {problem}"));
    }
    Ok(Vec::new())
}

/// The definition of an index, or why it is unknown.
fn describe(server: &mut Server, name: &[u8]) -> Result<Result<IndexEntry, String>, MigrateError> {
    Ok(match server.read(&[[b"FT.INFO".as_slice(), name]])?.remove(0) {
        Reply::Error(text) => Err(format!("{server} refuses FT.INFO: {text}")),
        info => create_command(name, &info)
            .map(|words| definition(&words))
            .ok_or_else(|| format!("the FT.INFO of {server} has an unknown format")),
    })
}

/// The FT.CREATE for a reply to FT.INFO. Unknown options are passed on, so that the target refuses
/// them instead of creating an index that behaves differently.
fn create_command(name: &[u8], info: &Reply) -> Option<Words> {
    let mut command = vec![b"FT.CREATE".to_vec(), name.to_vec()];
    for pair in info.field("index_definition")?.into_array().ok()?.chunks(2) {
        let [option, value] = pair else { return None };
        let (option, value) = match &word(option)?[..] {
            b"prefixes" => (b"PREFIX".to_vec(), counted(words(value)?)),
            b"indexes_all" if word(value)? == b"false" => continue,
            option => (keyword(option), vec![word(value)?]),
        };
        command.push(option);
        command.extend(value);
    }
    command.extend(words(&info.field("index_options")?)?);
    if let Some(stop_words) = info.field("stopwords_list") {
        command.push(b"STOPWORDS".to_vec());
        command.extend(counted(words(&stop_words)?));
    }
    command.push(b"SCHEMA".to_vec());
    for attribute in info.field("attributes")?.into_array().ok()? {
        command.extend(field(&words(&attribute)?)?);
    }
    Some(command)
}

/// A field of the schema, given its part of FT.INFO.
fn field(attribute: &[Vec<u8>]) -> Option<Words> {
    let attribute = Vec::from_iter(attribute.iter().map(Vec::as_slice));
    let [b"identifier", identifier, b"attribute", name, b"type", kind, rest @ ..] = &attribute[..]
    else {
        return None;
    };
    let mut field = Vec::from_iter([*identifier, b"AS", name, kind].map(<[u8]>::to_vec));
    let flags = match rest {
        [b"algorithm", algorithm, rest @ ..] => {
            let is_parameter = |pair: &&[&[u8]; 2]| !pair[0].starts_with(b"INDEX");
            let pairs = rest.as_chunks::<2>().0.iter().take_while(is_parameter);
            let parameters = Vec::from_iter(pairs.flat_map(|it| [keyword(it[0]), it[1].to_vec()]));
            let flags = &rest[parameters.len()..];
            field.push(algorithm.to_vec());
            field.extend(counted(parameters));
            flags
        }
        // A tag in JSON has no separator by default.
        [b"SEPARATOR", b"", flags @ ..] | [b"coord_system", flags @ ..] | flags => flags,
    };
    field.extend(flags.iter().map(|flag| flag.to_vec()));
    Some(field)
}

/// The keyword of FT.CREATE for a name in FT.INFO.
fn keyword(name: &[u8]) -> Vec<u8> {
    match name {
        b"key_type" => b"ON".to_vec(),
        b"data_type" => b"TYPE".to_vec(),
        _ => name.strip_prefix(b"default_").unwrap_or(name).to_ascii_uppercase(),
    }
}

fn counted(mut words: Words) -> Words {
    words.insert(0, words.len().to_string().into_bytes());
    words
}

fn word(reply: &Reply) -> Option<Vec<u8>> {
    match reply {
        Reply::Bulk(bytes) => Some(bytes.clone()),
        Reply::Status(text) => Some(text.clone().into_bytes()),
        Reply::Integer(number) => Some(number.to_string().into_bytes()),
        Reply::Error(_) | Reply::Null | Reply::Array(_) => None,
    }
}

fn words(reply: &Reply) -> Option<Words> {
    let Reply::Array(elements) = reply else { return None };
    elements.iter().map(word).collect()
}

#[cfg(test)]
mod tests {
    use super::{Reply, create_command};

    /// Parses words, in which brackets enclose an array and `''` is empty.
    fn reply<'a>(words: &mut impl Iterator<Item = &'a str>) -> Reply {
        let mut elements = Vec::new();
        loop {
            elements.push(match words.next() {
                None | Some("]") => return Reply::Array(elements),
                Some("[") => reply(words),
                Some(word) => Reply::Status(word.replace("''", "")),
            });
        }
    }

    fn command(info: &str) -> Option<String> {
        let words = create_command(b"i", &reply(&mut info.split_whitespace()))?;
        String::from_utf8(words.join(&b' ')).ok()
    }

    #[test]
    fn replies_of_redisearch_2_10_become_commands() {
        let text = "index_options [ NOHL ] index_definition [ key_type HASH prefixes [ a: b: ] \
            filter @a>1 default_language german default_score 0.5 ] attributes [ \
            [ identifier title attribute t type TEXT WEIGHT 2 SORTABLE NOSTEM ] \
            [ identifier g attribute g type GEOSHAPE coord_system FLAT ] ] stopwords_list [ der ]";
        let expected = "FT.CREATE i ON HASH PREFIX 2 a: b: FILTER @a>1 LANGUAGE german SCORE 0.5 \
            NOHL STOPWORDS 1 der SCHEMA title AS t TEXT WEIGHT 2 SORTABLE NOSTEM \
            g AS g GEOSHAPE FLAT";
        assert_eq!(command(text).as_deref(), Some(expected));

        let json = "index_options [ ] index_definition [ key_type JSON prefixes [ '' ] ] \
            attributes [ [ identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT32 \
            dim 2 distance_metric L2 M 8 ef_construction 200 INDEXMISSING ] \
            [ identifier $.t attribute t type TAG SEPARATOR '' CASESENSITIVE ] ]";
        let expected = "FT.CREATE i ON JSON PREFIX 1  SCHEMA $.v AS v VECTOR HNSW 10 TYPE FLOAT32 \
            DIM 2 DISTANCE_METRIC L2 M 8 EF_CONSTRUCTION 200 INDEXMISSING \
            $.t AS t TAG CASESENSITIVE";
        assert_eq!(command(json).as_deref(), Some(expected));
    }

    #[test]
    fn unknown_formats_give_no_command() {
        let start = "index_options [ ] index_definition [ key_type HASH ] attributes";
        for attributes in ["none", "[ [ a type TAG ] ]", "[ [ identifier a index [ dim 2 ] ] ]"] {
            assert_eq!(command(&format!("{start} {attributes}")), None);
        }
    }
}
