//! JSON.GET and JSON.MGET, which return JSON text.

use super::{Failure, reply_bytes_max, with_dollar};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::types::Given;
use crate::limits::DOCUMENTS_REPLY_BYTES_MAX;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::json::JsonOp;
use json::{Budget, Document, Path, Style};
use smallvec::SmallVec;
use std::borrow::Cow;
use values::Kind;

const LONG_REPLY: &str = "OOM the reply of JSON.MGET would exceed 64 MiB; request fewer keys";
const _: () = assert!(DOCUMENTS_REPLY_BYTES_MAX == 64 << 20, "the reply names the limit");

type Paths<'a> = SmallVec<[&'a [u8]; 2]>;

pub(super) fn get(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (style, paths) = options(op)?;
    let Some(text) = at.read(Kind::Json)?.get(0) else {
        out.null();
        return Ok(());
    };
    let (budget, bytes_max) = (Budget::default(), reply_bytes_max(text.len(), out));
    let document = Document::new(text, &budget);
    let result = match paths[..] {
        [] => text.into(),
        [path] => values(document, (&Path::parse(path)?, Path::is_legacy(path)), bytes_max)?
            .ok_or_else(|| Failure::missing(&with_dollar(path), None))?,
        _ => by_path(document, &paths, bytes_max)?.into(),
    };
    match style == Style::default() {
        true => out.bulk(&result),
        false => out.bulk(&style.format(&result, bytes_max).map_err(|_| errors::MANY_REPEATS)?),
    }
    Ok(())
}

fn options(op: JsonOp<'_>) -> Result<(Style<'_>, Paths<'_>), Failure> {
    let (mut style, mut paths, mut words) = (Style::default(), Paths::new(), op.args.iter());
    while let Some(word) = words.next() {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let option = match word {
            _ if is("indent") => &mut style.indent,
            _ if is("newline") => &mut style.newline,
            _ if is("space") => &mut style.space,
            _ if is("noescape") => continue,
            _ if is("format") => return Err("ERR FORMAT is not supported".into()),
            path => {
                paths.push(path);
                continue;
            }
        };
        *option = words.next().ok_or("ERR wrong number of arguments for 'json.get' command")?;
    }
    Ok((style, paths))
}

/// An array of all matches, or for a legacy path the first one.
fn values<'d>(
    document: Document<'d>,
    (path, is_legacy): (&Path, bool),
    bytes_max: usize,
) -> Result<Option<Cow<'d, [u8]>>, Failure> {
    let nodes = document.select(path)?;
    let texts = nodes.iter().map(|node| document.text(*node));
    if is_legacy {
        return Ok(texts.map(Cow::Borrowed).next());
    }
    let bytes = texts.clone().map(|text| text.len() + 1).sum::<usize>() + 2;
    if bytes > bytes_max {
        return Err(errors::MANY_REPEATS.into());
    }
    let mut array = Vec::with_capacity(bytes);
    array.push(b'[');
    for text in texts {
        array.extend_from_slice(text);
        array.push(b',');
    }
    array.pop_if(|last| *last == b',');
    array.push(b']');
    Ok(Some(array.into()))
}

/// An object with a member for each path. The paths count as legacy only if all of them are.
fn by_path(document: Document<'_>, paths: &[&[u8]], bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let is_legacy = paths.iter().all(|path| Path::is_legacy(path));
    let (mut object, mut given) = (Vec::new(), Given::default());
    for &path in paths.iter().filter(|path| given.is_new(path)) {
        object.push(if object.is_empty() { b'{' } else { b',' });
        json::put_string(&mut object, &String::from_utf8_lossy(path));
        object.push(b':');
        let left = bytes_max.checked_sub(object.len()).ok_or(errors::MANY_REPEATS)?;
        let found = values(document, (&Path::parse(path)?, is_legacy), left)?;
        object.extend_from_slice(&found.ok_or_else(|| Failure::missing(path, None))?);
    }
    object.push(b'}');
    Ok(object)
}

pub(super) fn get_several(
    locked: &mut Locked<'_, '_>,
    path: &[u8],
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (path, budget) = ((&Path::parse(path)?, Path::is_legacy(path)), Budget::default());
    for i in 0..locked.len() {
        locked.at(i).get();
    }
    let (mut left, mut given) = (reply_bytes_max(0, out), Given::default());
    let (mut results, mut total) = (Vec::with_capacity(locked.len()), 0);
    for i in 0..locked.len() {
        let view = locked.elements(i).flatten().filter(|view| view.kind() == Kind::Json);
        let Some(text) = view.and_then(|view| view.get(0)) else {
            results.push(None);
            continue;
        };
        if given.is_new(locked.name(i)) {
            budget.grant(text.len());
            // Each document may be returned once, within brackets.
            left += text.len() + "[,]".len();
        }
        let found = values(Document::within(text, &budget), path, left)?;
        let bytes = found.as_ref().map_or(0, |text| text.len());
        left = left.checked_sub(bytes).ok_or(errors::MANY_REPEATS)?;
        total += bytes;
        if total > DOCUMENTS_REPLY_BYTES_MAX && total > bytes {
            return Err(LONG_REPLY.into());
        }
        results.push(found);
    }
    out.array(results.len());
    for result in results {
        match result {
            Some(text) => out.bulk(&text),
            None => out.null(),
        }
    }
    Ok(())
}
