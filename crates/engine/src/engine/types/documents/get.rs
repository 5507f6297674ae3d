//! JSON.GET and JSON.MGET, which return JSON text.

use super::{Failure, NAME_BYTES, budget, new_budget, reply_bytes_max, with_dollar};
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::engine::types::Given;
use crate::limits::DOCUMENTS_REPLY_BYTES_MAX;
use crabcache_protocol::command::reply::{ReplyWriter, errors};
use crabcache_protocol::command::types::json::JsonOp;
use json::{Document, Matches, Path, Style, Text};
use smallvec::SmallVec;
use std::borrow::Cow;
use values::Kind;

const LONG_REPLY: &str = "OOM the reply of JSON.MGET would exceed 64 MiB; request fewer keys";
const _: () = assert!(DOCUMENTS_REPLY_BYTES_MAX == 64 << 20, "the reply names the limit");

type Paths<'a> = SmallVec<&'a [u8], 2>;

pub(super) fn get(
    at: &mut Target<'_>,
    op: JsonOp<'_>,
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let mut working = at.working(op.args.len() * NAME_BYTES)?;
    let (style, paths) = options(op)?;
    let view = at.read(Kind::Json)?;
    let Some(text) = view.get(0) else {
        out.null();
        return Ok(());
    };
    if paths.is_empty() && style == Style::default() {
        working.add(text.len())?;
        out.bulk(text);
        return Ok(());
    }
    let (budget, bytes_max) = (budget(working), reply_bytes_max(text.len(), out));
    let document = Document::new(text, &budget).with_outline_of(view);
    let path;
    let mut result = match paths[..] {
        [] => text.into(),
        [name] => {
            path = Path::parse(name)?;
            let found = Found::of(document, &path, Path::is_legacy(name))?;
            let found = found.ok_or_else(|| Failure::missing(&with_dollar(name), None))?;
            if found.len() > bytes_max {
                return Err(errors::MANY_REPEATS.into());
            }
            // One reservation with the reply, so that a refusal comes before any eviction.
            budget.reserve(found.copied_bytes() + found.len())?;
            budget.release(found.len());
            found.text()
        }
        _ => Text::build(&budget, bytes_max, |out| by_path(document, &paths, out))?.into(),
    };
    if style != Style::default() {
        result = style.format(&result, bytes_max, &budget)?.into();
    }
    budget.reserve(result.len())?;
    out.bulk(&result);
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

/// What a path returns: an array of all matches, or for a legacy path the first one.
struct Found<'a> {
    document: Document<'a>,
    matches: Matches<'a>,
    /// The match of a legacy path.
    only: Option<&'a [u8]>,
}

impl<'a> Found<'a> {
    /// Returns `None` for a legacy path without a match.
    fn of(
        document: Document<'a>,
        path: &'a Path,
        is_legacy: bool,
    ) -> Result<Option<Self>, Failure> {
        let matches = document.select(path)?;
        let only = matches.first().filter(|_| is_legacy).map(|node| document.text(node));
        Ok((only.is_some() || !is_legacy).then_some(Found { document, matches, only }))
    }

    fn len(&self) -> usize {
        let array = self.matches.text_bytes() + self.matches.len().saturating_sub(1) + "[]".len();
        self.only.map_or(array, <[u8]>::len)
    }

    /// What [`Found::text`] allocates.
    fn copied_bytes(&self) -> usize {
        if self.only.is_some() { 0 } else { self.len() }
    }

    fn text(&self) -> Cow<'a, [u8]> {
        let array = || {
            let mut array = Vec::with_capacity(self.len());
            array.push(b'[');
            self.matches.for_each(|node| {
                if array.len() > 1 {
                    array.push(b',');
                }
                array.extend_from_slice(self.document.text(node));
            });
            array.push(b']');
            Cow::Owned(array)
        };
        self.only.map_or_else(array, Cow::Borrowed)
    }

    fn write(&self, out: &mut Text) -> Result<(), json::Error> {
        if let Some(text) = self.only {
            return out.put(text);
        }
        out.put(b"[")?;
        let mut comma: &[u8] = b"";
        self.matches.try_for_each(|node| {
            out.put(std::mem::replace(&mut comma, b","))?;
            out.put(self.document.text(node))
        })?;
        out.put(b"]")
    }
}

/// Writes an object with a member for each path. The paths count as legacy only if all of them are.
fn by_path(document: Document<'_>, paths: &[&[u8]], out: &mut Text) -> Result<(), Failure> {
    let is_legacy = paths.iter().all(|path| Path::is_legacy(path));
    let (mut head, mut given) = (vec![b'{'], Given::default());
    for &name in paths.iter().filter(|path| given.is_new(path)) {
        let path = Path::parse(name)?;
        let found = Found::of(document, &path, is_legacy)?;
        json::put_string(&mut head, &String::from_utf8_lossy(name));
        head.push(b':');
        out.put(&head)?;
        found.ok_or_else(|| Failure::missing(name, None))?.write(out)?;
        head.clear();
        head.push(b',');
    }
    Ok(out.put(b"}")?)
}

pub(super) fn get_several(
    locked: &mut Locked<'_, '_>,
    name: &[u8],
    out: &mut dyn ReplyWriter,
) -> Result<(), Failure> {
    let (path, budget) = (Path::parse(name)?, new_budget(&locked.at(0))?);
    budget.reserve(locked.len() * (NAME_BYTES + size_of::<Option<Found<'_>>>()))?;
    for i in 0..locked.len() {
        locked.at(i).get();
    }
    let (mut results, mut given) = (Vec::with_capacity(locked.len()), Given::default());
    let (mut stored, mut total, mut copied) = (0, 0, 0);
    for i in 0..locked.len() {
        let view = locked.elements(i).flatten().filter(|view| view.kind() == Kind::Json);
        let Some((view, text)) = view.and_then(|view| Some((view, view.get(0)?))) else {
            results.push(None);
            continue;
        };
        if given.is_new(locked.name(i)) {
            budget.grant(text.len());
            // Each document may be returned once, within brackets.
            stored += text.len() + "[]".len();
        }
        let document = Document::within(text, &budget).with_outline_of(view);
        let found = Found::of(document, &path, Path::is_legacy(name))?;
        let bytes = found.as_ref().map_or(0, Found::len);
        total += bytes;
        if total > reply_bytes_max(stored, out) {
            return Err(errors::MANY_REPEATS.into());
        } else if total > DOCUMENTS_REPLY_BYTES_MAX && total > bytes {
            return Err(LONG_REPLY.into());
        }
        copied = found.as_ref().map_or(0, Found::copied_bytes).max(copied);
        results.push(found);
    }
    budget.reserve(total + copied)?;
    out.array(results.len());
    for result in results {
        match result {
            Some(found) => out.bulk(&found.text()),
            None => out.null(),
        }
    }
    Ok(())
}
