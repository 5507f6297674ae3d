//! Positions on the earth, kept as scores of a sorted set.

use super::{SeveralOp, TypedOp, on_key, on_several};
use crate::command::parse::{Call, Parsed, keyword, number};
use crate::command::reply::errors;
use crate::command::{Args, Names};
use crate::limits::POLYGON_VERTICES_MAX;
use std::borrow::Cow;

/// An operation on positions.
#[derive(Clone, Copy, Debug)]
pub enum GeoOp<'a> {
    /// GEOADD: longitude, latitude, member, longitude …
    Add {
        /// The triples; the positions are valid.
        places: Args<'a>,
        /// NX.
        nx: bool,
        /// XX.
        xx: bool,
        /// CH.
        ch: bool,
    },
    /// GEOPOS.
    Positions(Args<'a>),
    /// GEOHASH.
    Hashes(Args<'a>),
    /// GEODIST between two members, in units of so many metres.
    Distance(Args<'a>, f64),
    /// GEOSEARCH, GEORADIUS and GEORADIUSBYMEMBER.
    Search(SearchArgs<'a>),
}

/// The arguments of a search, which the parser has checked; [`SearchArgs::parse`] reads them.
#[derive(Clone, Copy, Debug)]
pub struct SearchArgs<'a> {
    args: Args<'a>,
    form: SearchForm,
}

/// What the arguments of a search look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::command) enum SearchForm {
    /// GEOSEARCH, GEOSEARCHSTORE.
    New,
    /// GEORADIUS.
    Radius,
    /// GEORADIUSBYMEMBER.
    RadiusByMember,
}

/// A search for positions.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// From where.
    pub from: Centre<'a>,
    /// How far.
    pub shape: Shape,
    /// Metres of a unit.
    pub unit: f64,
    /// The nearest first, or last; `None`: in any order.
    pub is_descending: Option<bool>,
    /// How many at most.
    pub count: Option<usize>,
    /// ANY: the first ones that are found instead of the nearest.
    pub any: bool,
    /// WITHCOORD.
    pub with_position: bool,
    /// WITHDIST.
    pub with_distance: bool,
    /// WITHHASH.
    pub with_hash: bool,
    /// Whether distances are stored instead of positions.
    pub stores_distance: bool,
    /// STORE and STOREDIST of the older commands.
    pub store: Option<&'a [u8]>,
}

/// The centre of a search.
#[derive(Clone, Copy, Debug)]
pub enum Centre<'a> {
    /// A member.
    Member(&'a [u8]),
    /// Longitude and latitude.
    At(f64, f64),
}

/// The area of a search, in units.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Shape {
    /// Within this radius.
    Circle(f64),
    /// Width and height.
    Box(f64, f64),
    /// Within a polygon; see [`SearchArgs::vertices`].
    Polygon {
        /// Position of the first longitude among the arguments of the search.
        start: usize,
        /// Number of vertices.
        vertices: usize,
    },
}

type Refused = Cow<'static, str>;

/// The largest latitude that can be stored.
pub const LATITUDE_MAX: f64 = 85.05112878;
/// The largest longitude.
pub const LONGITUDE_MAX: f64 = 180.0;

fn geo<'a>(call: Call<'a>, op: GeoOp<'a>) -> Parsed<'a> {
    on_key(call, TypedOp::Geo(op))
}

fn float(text: &[u8], error: &'static str) -> Result<f64, Refused> {
    number::float(text).ok_or(error.into())
}

fn position(longitude: &[u8], latitude: &[u8]) -> Result<(f64, f64), Refused> {
    let longitude = float(longitude, errors::NOT_A_FLOAT)?;
    let latitude = float(latitude, errors::NOT_A_FLOAT)?;
    if longitude.abs() > LONGITUDE_MAX || latitude.abs() > LATITUDE_MAX {
        let text = format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}");
        return Err(text.into());
    }
    Ok((longitude, latitude))
}

fn unit(word: &[u8]) -> Result<f64, Refused> {
    match keyword(word).as_slice() {
        b"m" => Ok(1.0),
        b"km" => Ok(1000.0),
        b"ft" => Ok(0.3048),
        b"mi" => Ok(1609.34),
        _ => Err("ERR unsupported unit provided. please use M, KM, FT, MI".into()),
    }
}

pub(in crate::command) fn geoadd(call: Call<'_>) -> Parsed<'_> {
    let (args, mut i, mut how) = (call.args, 2, [false; 3]);
    while i < args.len() {
        match keyword(args.get(i)).as_slice() {
            b"nx" => how[0] = true,
            b"xx" => how[1] = true,
            b"ch" => how[2] = true,
            _ => break,
        }
        i += 1;
    }
    let (places, [nx, xx, ch]) = (args.from(i), how);
    if places.is_empty() || !places.len().is_multiple_of(3) || nx && xx {
        return Err(errors::SYNTAX.into());
    }
    for i in (0..places.len()).step_by(3) {
        position(places.get(i), places.get(i + 1))?;
    }
    geo(call, GeoOp::Add { places, nx, xx, ch })
}

pub(in crate::command) fn geopos(call: Call<'_>) -> Parsed<'_> {
    geo(call, GeoOp::Positions(call.args.from(2)))
}

pub(in crate::command) fn geohash(call: Call<'_>) -> Parsed<'_> {
    geo(call, GeoOp::Hashes(call.args.from(2)))
}

pub(in crate::command) fn geodist(call: Call<'_>) -> Parsed<'_> {
    let metres = match call.args.len() {
        4 => 1.0,
        5 => unit(call.args.get(4))?,
        _ => return Err(errors::SYNTAX.into()),
    };
    geo(call, GeoOp::Distance(call.args.from(2).take(2), metres))
}

fn search<'a>(call: Call<'a>, form: SearchForm, may_store: bool) -> Parsed<'a> {
    let args = SearchArgs { args: call.args.from(2), form };
    let Some(to) = args.read(call.spec.name, may_store)?.store else {
        return geo(call, GeoOp::Search(args));
    };
    let names = Names { first: Some(to), words: call.args.from(1).take(1) };
    on_several(names, SeveralOp::Geo(args))
}

pub(in crate::command) fn geosearch(call: Call<'_>) -> Parsed<'_> {
    search(call, SearchForm::New, false)
}

pub(in crate::command) fn geosearchstore(call: Call<'_>) -> Parsed<'_> {
    let args = SearchArgs { args: call.args.from(3), form: SearchForm::New };
    args.read(call.spec.name, true)?;
    let names = Names { first: Some(call.args.get(1)), words: call.args.from(2).take(1) };
    on_several(names, SeveralOp::Geo(args))
}

pub(in crate::command) fn georadius(call: Call<'_>) -> Parsed<'_> {
    search(call, SearchForm::Radius, true)
}

pub(in crate::command) fn georadius_ro(call: Call<'_>) -> Parsed<'_> {
    search(call, SearchForm::Radius, false)
}

pub(in crate::command) fn georadiusbymember(call: Call<'_>) -> Parsed<'_> {
    search(call, SearchForm::RadiusByMember, true)
}

pub(in crate::command) fn georadiusbymember_ro(call: Call<'_>) -> Parsed<'_> {
    search(call, SearchForm::RadiusByMember, false)
}

impl<'a> SearchArgs<'a> {
    /// Reads the arguments, which are valid.
    pub fn parse(self) -> Option<Search<'a>> {
        self.read("", true).ok()
    }

    /// Longitude and latitude of each vertex of a [`Shape::Polygon`].
    pub fn vertices(self, start: usize, count: usize) -> impl Iterator<Item = (f64, f64)> + 'a {
        (0..count).filter_map(move |i| self.vertex(start + 2 * i).ok())
    }

    fn vertex(self, i: usize) -> Result<(f64, f64), Refused> {
        position(self.args.get(i), self.args.get(i + 1))
    }

    /// Reads the polygon whose number of vertices is argument `i`, and returns its centre and that
    /// number. The centre is the mean of the vertices in space, projected to the surface.
    fn polygon(self, i: usize) -> Result<(Centre<'a>, usize), Refused> {
        let count = number::integer(self.args.get(i)).ok_or("ERR invalid number of vertices")?;
        let given = (self.args.len() - i - 1) / 2;
        let count = usize::try_from(count).ok().filter(|count| (3..=given).contains(count));
        let count = count.ok_or("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")?;
        if count > POLYGON_VERTICES_MAX {
            return Err(format!(
                "ERR GEOSEARCH BYPOLYGON can have at most {POLYGON_VERTICES_MAX} vertices"
            )
            .into());
        }
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for vertex in 0..count {
            let (longitude, latitude) = self.vertex(i + 1 + 2 * vertex)?;
            let (longitude, latitude) = (longitude.to_radians(), latitude.to_radians());
            x += latitude.cos() * longitude.cos();
            y += latitude.cos() * longitude.sin();
            z += latitude.sin();
        }
        Ok((Centre::At(y.atan2(x).to_degrees(), z.atan2(x.hypot(y)).to_degrees()), count))
    }

    fn read(self, name: &str, may_store: bool) -> Result<Search<'a>, Refused> {
        let SearchArgs { args, form } = self;
        let (mut from, mut shape, mut metres, mut i) = (None, None, 1.0, 0);
        match form {
            SearchForm::New => {}
            SearchForm::Radius => {
                let (longitude, latitude) = position(args.get(0), args.get(1))?;
                from = Some(Centre::At(longitude, latitude));
                i = 2;
            }
            SearchForm::RadiusByMember => (from, i) = (Some(Centre::Member(args.get(0))), 1),
        }
        if form != SearchForm::New {
            (shape, metres) = (Some(circle(args.get(i))?), unit(args.get(i + 1))?);
            i += 2;
        }
        let mut options = SearchOptions::default();
        while i < args.len() {
            let left = args.len() - i - 1;
            i += match keyword(args.get(i)).as_slice() {
                b"frommember" if form == SearchForm::New && left >= 1 && from.is_none() => {
                    from = Some(Centre::Member(args.get(i + 1)));
                    2
                }
                b"fromlonlat" if form == SearchForm::New && left >= 2 && from.is_none() => {
                    let (longitude, latitude) = position(args.get(i + 1), args.get(i + 2))?;
                    from = Some(Centre::At(longitude, latitude));
                    3
                }
                b"byradius" if form == SearchForm::New && left >= 2 && shape.is_none() => {
                    shape = Some(circle(args.get(i + 1))?);
                    metres = unit(args.get(i + 2))?;
                    3
                }
                b"bybox" if form == SearchForm::New && left >= 3 && shape.is_none() => {
                    let width = float(args.get(i + 1), "ERR need numeric width")?;
                    let height = float(args.get(i + 2), "ERR need numeric height")?;
                    if width < 0.0 || height < 0.0 {
                        return Err("ERR height or width cannot be negative".into());
                    }
                    shape = Some(Shape::Box(width, height));
                    metres = unit(args.get(i + 3))?;
                    4
                }
                b"bypolygon"
                    if form == SearchForm::New
                        && left >= 1
                        && shape.is_none()
                        && from.is_none() =>
                {
                    let (centre, vertices) = self.polygon(i + 1)?;
                    (from, shape) = (Some(centre), Some(Shape::Polygon { start: i + 2, vertices }));
                    2 + 2 * vertices
                }
                _ => options.read(args.from(i), form, may_store)?,
            };
        }
        let from = from.ok_or_else(|| missing("FROMMEMBER or FROMLONLAT", name))?;
        let shape = shape.ok_or_else(|| missing("BYRADIUS and BYBOX", name))?;
        options.finish(from, shape, metres, name)
    }
}

fn missing(what: &str, name: &str) -> Refused {
    format!("ERR exactly one of {what} can be specified for {name}").into()
}

fn circle(radius: &[u8]) -> Result<Shape, Refused> {
    match float(radius, "ERR need numeric radius")? {
        radius if radius < 0.0 => Err("ERR radius cannot be negative".into()),
        radius => Ok(Shape::Circle(radius)),
    }
}

/// The options that all searches have.
#[derive(Default)]
struct SearchOptions<'a> {
    is_descending: Option<bool>,
    count: Option<usize>,
    any: bool,
    with: [bool; 3],
    stores_distance: bool,
    store: Option<&'a [u8]>,
}

impl<'a> SearchOptions<'a> {
    /// Reads the first option, and returns how many words it has.
    fn read(
        &mut self,
        words: Args<'a>,
        form: SearchForm,
        may_store: bool,
    ) -> Result<usize, Refused> {
        let is_old = form != SearchForm::New;
        match keyword(words.get(0)).as_slice() {
            b"withcoord" => self.with[0] = true,
            b"withdist" => self.with[1] = true,
            b"withhash" => self.with[2] = true,
            b"asc" => self.is_descending = Some(false),
            b"desc" => self.is_descending = Some(true),
            b"any" => self.any = true,
            b"storedist" if !is_old && may_store => self.stores_distance = true,
            b"count" if words.len() > 1 => {
                let count = number::integer(words.get(1)).ok_or(errors::NOT_AN_INTEGER)?;
                let count = usize::try_from(count).ok().filter(|count| *count > 0);
                self.count = Some(count.ok_or("ERR COUNT must be > 0")?);
                return Ok(2);
            }
            word @ (b"store" | b"storedist") if is_old && may_store && words.len() > 1 => {
                self.stores_distance = word == b"storedist";
                self.store = Some(words.get(1));
                return Ok(2);
            }
            _ => return Err(errors::SYNTAX.into()),
        }
        Ok(1)
    }

    fn finish(
        self,
        from: Centre<'a>,
        shape: Shape,
        unit: f64,
        name: &str,
    ) -> Result<Search<'a>, Refused> {
        if self.any && self.count.is_none() {
            return Err("ERR the ANY argument requires COUNT argument".into());
        }
        let [with_position, with_distance, with_hash] = self.with;
        let stores = self.store.is_some() || name == "geosearchstore";
        if stores && (with_position || with_distance || with_hash) {
            let what =
                if self.store.is_some() { "STORE option in GEORADIUS" } else { "GEOSEARCHSTORE" };
            let text = format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            );
            return Err(text.into());
        }
        // The nearest are found by sorting.
        let is_sorted = self.count.is_some() && !self.any;
        Ok(Search {
            from,
            shape,
            unit,
            is_descending: self.is_descending.or(is_sorted.then_some(false)),
            count: self.count,
            any: self.any,
            with_position,
            with_distance,
            with_hash,
            stores_distance: self.stores_distance,
            store: self.store,
        })
    }
}
