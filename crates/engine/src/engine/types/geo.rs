//! Commands on positions, which are the scores of a sorted set.

use super::globe::{Area, Position};
use super::lookup::NameMap;
use super::results::collected;
use super::selection::{self, Extent, ResultBytes};
use super::{Done, Refusal};
use crate::engine::Working;
use crate::engine::execute::Target;
use crate::engine::keys::Locked;
use crate::limits::commands::REPLY_NUMBER_BYTES;
use crabcache_protocol::command::Args;
use crabcache_protocol::command::parse::number::float;
use crabcache_protocol::command::reply::{ReplyWriter, fixed_text};
use crabcache_protocol::command::types::{Centre, GeoOp, Search, SearchArgs, Shape};
use values::{Edits, Kind, View, member};

/// Executes `op` and writes its reply.
pub(super) fn execute(at: &mut Target<'_>, op: &GeoOp<'_>, out: &mut dyn ReplyWriter) -> Done {
    let kind = Kind::Sorted;
    match *op {
        GeoOp::Add { places, nx, xx, ch } => add(at, places, (nx, xx, ch), out)?,
        GeoOp::Positions(names) => {
            let view = at.read(kind)?;
            out.array(names.len());
            for name in names.iter() {
                match view.score(name).map(Position::of_score) {
                    Some(position) => write_position(position, out),
                    None => out.null_array(),
                }
            }
        }
        GeoOp::Hashes(names) => {
            let view = at.read(kind)?;
            out.array(names.len());
            for name in names.iter() {
                match view.score(name).map(Position::of_score) {
                    Some(position) => out.bulk(&position.text()),
                    None => out.null(),
                }
            }
        }
        GeoOp::Distance(names, unit) => {
            let view = at.read(kind)?;
            let position = |i| view.score(names.get(i)).map(Position::of_score);
            match position(0).zip(position(1)) {
                Some((a, b)) => out.bulk(fixed_text::<4>(a.distance(b) / unit).as_bytes()),
                None => out.null(),
            }
        }
        GeoOp::Search(args) => {
            let Some(search) = args.parse() else { return Ok(()) };
            let mut working = at.working(0)?;
            let results = working.results;
            let result_bytes = |names| results.required_for_reply(names, number_bytes(&search));
            let found = find(at.read(kind)?, (&search, args), &result_bytes, &mut working)?;
            write(&search, &found, &mut working, out)?;
        }
    }
    Ok(())
}

fn write_position(position: Position, out: &mut dyn ReplyWriter) {
    out.array(2);
    out.decimal(&coordinate(position.longitude));
    out.decimal(&coordinate(position.latitude));
}

/// Seventeen digits behind the point, without zeros at the end.
fn coordinate(degrees: f64) -> String {
    let mut text = fixed_text::<17>(degrees);
    text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
    text
}

/// GEOADD.
fn add(
    at: &mut Target<'_>,
    places: Args<'_>,
    (nx, xx, ch): (bool, bool, bool),
    out: &mut dyn ReplyWriter,
) -> Done {
    let (view, mut edits, mut added, mut changed) = (at.look(Kind::Sorted)?, Edits::new(), 0, 0);
    // The scores that this command has set so far: a member may be named twice.
    let mut known = NameMap::default();
    for i in (0..places.len()).step_by(3) {
        let degrees = |i| float(places.get(i)).unwrap_or(0.0);
        let name = places.get(i + 2);
        let old = known.get(name).copied().or_else(|| Some(member(edits.find(view, name)?).score));
        if nx && old.is_some() || xx && old.is_none() {
            continue;
        }
        let new = Position { longitude: degrees(i), latitude: degrees(i + 1) }.score();
        if old != Some(new) {
            edits.score(name, new);
            if places.len() > 3 {
                known.insert(name, new);
            }
            added += i64::from(old.is_none());
            changed += 1;
        }
    }
    at.change(Kind::Sorted, &edits)?;
    out.integer(if ch { changed } else { added });
    Ok(())
}

/// A member that a search has found.
struct Found<'a> {
    name: &'a [u8],
    score: f64,
    metres: f64,
}

/// The area of a search, in metres; `None` if the key does not exist.
fn area(
    view: View<'_>,
    search: &Search<'_>,
    args: SearchArgs<'_>,
) -> Result<Option<Area>, Refusal> {
    let centre = match search.from {
        Centre::At(longitude, latitude) => Position { longitude, latitude },
        Centre::Member(_) if view.is_empty() => return Ok(None),
        Centre::Member(name) => {
            let score = view.score(name);
            let missing = Refusal::Other("ERR could not decode requested zset member");
            Position::of_score(score.ok_or(missing)?)
        }
    };
    Ok(Some(match search.shape {
        Shape::Circle(radius) => Area::Circle { centre, radius: radius * search.unit },
        Shape::Box(width, height) => {
            Area::Box { centre, width: width * search.unit, height: height * search.unit }
        }
        Shape::Polygon { start, vertices } => {
            let vertices = args.vertices(start, vertices);
            let vertices = vertices.map(|(longitude, latitude)| Position { longitude, latitude });
            Area::Polygon { centre, vertices: vertices.collect() }
        }
    }))
}

fn find<'a>(
    view: View<'a>,
    (search, args): (&Search<'_>, SearchArgs<'_>),
    result: ResultBytes<'_>,
    working: &mut Working,
) -> Result<Vec<Found<'a>>, Refusal> {
    let Some(area) = area(view, search, args)? else { return Ok(Vec::new()) };
    let enough = search.count.filter(|_| search.any).unwrap_or(usize::MAX);
    let inside = || {
        let candidates = area.cover().into_iter().flat_map(|scores| {
            let from = view.count_while(|one| member(one).score < *scores.start());
            view.members_from(from).take_while(move |one| one.score <= *scores.end())
        });
        let inside = candidates.filter_map(|one| {
            let metres = area.distance_if_inside(Position::of_score(one.score))?;
            Some(Found { name: one.name, score: one.score, metres })
        });
        inside.take(enough)
    };
    // A stable sort needs memory for half of the list.
    let sort_bytes = |len| search.is_descending.map_or(0, |_| len * size_of::<Found<'_>>() / 2);
    let later = |all: Extent| {
        sort_bytes(all.len) + result(all.scaled_to(all.len.min(search.count.unwrap_or(all.len))))
    };
    let size = (|| Extent::whole(view), |found: &Found<'_>| found.name.len());
    let mut found = selection::collect(inside, size, &later, working)?;
    working.add(sort_bytes(found.len()))?;
    match search.is_descending {
        Some(false) => found.sort_by(|a, b| a.metres.total_cmp(&b.metres)),
        Some(true) => found.sort_by(|a, b| b.metres.total_cmp(&a.metres)),
        None => {}
    }
    found.truncate(search.count.unwrap_or(usize::MAX));
    Ok(found)
}

/// How many values follow the name of each member in the reply.
fn details(search: &Search<'_>) -> usize {
    [search.with_distance, search.with_hash, search.with_position].map(usize::from).iter().sum()
}

/// What those values take.
fn number_bytes(search: &Search<'_>) -> usize {
    (details(search) + usize::from(search.with_position)) * REPLY_NUMBER_BYTES
}

fn write(
    search: &Search<'_>,
    found: &[Found<'_>],
    working: &mut Working,
    out: &mut dyn ReplyWriter,
) -> Done {
    let more = details(search);
    working.add(Extent::of(found.iter().map(|one| one.name)).reply_bytes(number_bytes(search)))?;
    out.array(found.len());
    for one in found {
        if more > 0 {
            out.array(1 + more);
        }
        out.bulk(one.name);
        if search.with_distance {
            out.bulk(fixed_text::<4>(one.metres / search.unit).as_bytes());
        }
        if search.with_hash {
            out.integer(one.score as i64);
        }
        if search.with_position {
            write_position(Position::of_score(one.score), out);
        }
    }
    Ok(())
}

/// GEOSEARCHSTORE, and GEORADIUS with STORE: the first key receives what is found in the second.
pub(super) fn store(
    locked: &mut Locked<'_, '_>,
    args: SearchArgs<'_>,
    out: &mut dyn ReplyWriter,
) -> Done {
    let Some(search) = args.parse() else { return Ok(()) };
    let (seed, view) = (locked.seed(), locked.look_all(1, Kind::Sorted)?[0]);
    let mut working = locked.working(0)?;
    let results = working.results;
    let found = find(view, (&search, args), &|names| results.collected_bytes(names), &mut working)?;
    let members = found.iter().map(|one| match search.stores_distance {
        true => (one.metres / search.unit, one.name),
        false => (one.score, one.name),
    });
    let (len, result) = (found.len(), collected(seed, members, &mut working)?);
    drop((found, working));
    locked.at(0).replace(result)?;
    out.integer(len as i64);
    Ok(())
}
