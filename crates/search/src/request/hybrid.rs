//! Parses FT.HYBRID into two requests with the same columns: one ranks by text, and the other by
//! the distance from a vector.

use std::sync::Arc;

use super::aggregate::{Planner, Step, Steps};
use super::load::Origin;
use super::options::{CommonOptions, property, sort_keys};
use super::{Hybrid, Order, Request};
use crate::arguments::{Arguments, bad, count, keyword, magnitude, unknown, unsupported};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{DEFAULT_ROWS, HYBRID_WINDOW_MAX};
use crate::pipeline::{Fusion, Method, Stage};
use crate::query::{Knn, Probe, Query};
use crate::schema::FieldKind;

const DEFAULT_WINDOW: usize = 20;
const DEFAULT_CONSTANT: f64 = 60.0;
const DEFAULT_WEIGHTS: [f64; 2] = [0.3, 0.7];
const SCORE: &[u8] = b"__score";

/// What precedes the steps of the aggregation.
struct Head<'a> {
    text: &'a [u8],
    field: &'a [u8],
    vector: &'a [u8],
    filter: Option<&'a [u8]>,
    k: usize,
    effort: usize,
    radius: Option<f64>,
    method: Method,
    window: usize,
    /// The names for the score of the text, that of the vector, and the combined one.
    names: [Option<&'a [u8]>; 3],
}

pub(super) fn parse<'a>(
    request: &mut Request,
    mut common: CommonOptions<'a>,
    mut args: Arguments<'a>,
) -> Result<(), Error> {
    common.context.is_dialect_1 = false;
    let head = Head::parse(&mut common, &mut args)?;
    let mut steps = Steps::default();
    while let Some(word) = args.next() {
        match &*keyword(word) {
            option @ ("WITHCURSOR" | "ADDSCORES") => {
                return Err(Error::unsupported(format!("{option} in FT.HYBRID")));
            }
            "NOSORT" => {}
            _ => steps.read(word, &mut args, &mut common)?,
        }
    }
    if !steps.all.iter().any(|step| matches!(step, Step::Limit { .. })) {
        steps.all.push(Step::Limit { offset: 0, count: DEFAULT_ROWS });
    }
    let mut vector = Request::new(request.operation, request.definition.clone());
    for (request, query) in [(&mut *request, head.text), (&mut vector, head.filter.unwrap_or(b"*"))]
    {
        common.apply(query, request)?;
        if !request.probes.is_empty() {
            return Err(Error::unsupported("a vector query in SEARCH or FILTER of FT.HYBRID"));
        }
        plan_columns(request, &head, &steps, &common)?;
    }
    let probe = head.probe(&common)?;
    let FieldKind::Vector(shape) = request.definition.fields[probe.field].kind else {
        unreachable!("a probe has a vector field")
    };
    head.select_nearest(&mut vector, probe);
    (request.scorer, request.order, request.keep) =
        (Some(common.scorer), Order::Score, head.window);
    request
        .output
        .stages
        .insert(0, Stage::Sort { keys: sort_keys(Order::Score), keep: usize::MAX });
    request.bytes += vector.bytes;
    let column = |name: Option<&[u8]>| request.projection.find(name?);
    let fusion = Fusion {
        method: head.method,
        metric: shape.metric,
        windows: [request.keep, vector.keep],
        columns: [column(head.names[0]), column(head.names[1])],
        combined: [head.names[2], Some(SCORE)].into_iter().filter_map(column).collect(),
    };
    request.hybrid = Some(Hybrid { vector: Arc::new(vector), fusion });
    Ok(())
}

/// Without LOAD, a row has its key and its combined score.
fn plan_columns(
    request: &mut Request,
    head: &Head<'_>,
    steps: &Steps<'_>,
    common: &CommonOptions<'_>,
) -> Result<(), Error> {
    if !steps.loads_all && !steps.all.iter().any(|step| matches!(step, Step::Load(_))) {
        request.projection.add(b"__key", Origin::Key)?;
        request.projection.add(SCORE, Origin::Score)?;
    }
    for name in head.names.into_iter().flatten() {
        request.projection.add(name, Origin::Nothing)?;
    }
    Planner::plan(request, steps, common)
}

impl<'a> Head<'a> {
    fn parse(common: &mut CommonOptions<'a>, args: &mut Arguments<'a>) -> Result<Head<'a>, Error> {
        let expected = |word: &str| bad("FT.HYBRID", &format!("expected {word}"));
        let text =
            if args.accept("SEARCH") { args.value("SEARCH")? } else { Err(expected("SEARCH"))? };
        let mut names = [None; 3];
        while !args.accept("VSIM") {
            match args.next().map(keyword).as_deref() {
                Some("SCORER") => common.read(b"SCORER", args)?,
                Some(option @ "YIELD_SCORE_AS") => names[0] = Some(args.value(option)?),
                _ => return Err(expected("VSIM")),
            }
        }
        let (field, vector) = (property(args.value("VSIM")?), args.value("VSIM")?);
        let (method, window) =
            (Method::ReciprocalRank { constant: DEFAULT_CONSTANT }, DEFAULT_WINDOW);
        let (filter, k, radius) = (None, DEFAULT_ROWS, None);
        let mut head =
            Head { text, field, vector, filter, k, effort: 0, radius, method, window, names };
        head.read_vector_options(args)?;
        if args.accept("COMBINE") {
            head.read_combination(args)?;
        }
        check_limit("WINDOW", head.window, HYBRID_WINDOW_MAX).map(|()| head)
    }

    fn read_vector_options(&mut self, args: &mut Arguments<'a>) -> Result<(), Error> {
        loop {
            if args.accept("KNN") || args.accept("RANGE") {
                for (option, value) in pairs(args, "VSIM")? {
                    match &*keyword(option) {
                        "K" => self.k = count(value, "K")?,
                        "RADIUS" => self.radius = Some(magnitude(value, "RADIUS")?),
                        "YIELD_SCORE_AS" => self.names[1] = Some(value),
                        "EF_RUNTIME" => self.effort = magnitude(value, "EF_RUNTIME")? as usize,
                        name @ ("EPSILON" | "SHARD_K_RATIO") => _ = magnitude(value, name)?,
                        _ => return Err(unknown(option)),
                    }
                }
            } else if args.accept("YIELD_SCORE_AS") {
                self.names[1] = Some(args.value("YIELD_SCORE_AS")?);
            } else if self.filter.is_none() && args.accept("FILTER") {
                // With a count, the policy for the filter may follow, which changes no result.
                let is_counted = args.0.first().is_some_and(|word| count(word, "").is_ok());
                let words =
                    if is_counted { &mut Arguments(args.list("FILTER")?) } else { &mut *args };
                self.filter = Some(words.value("FILTER")?);
            } else {
                return Ok(());
            }
        }
    }

    fn read_combination(&mut self, args: &mut Arguments<'a>) -> Result<(), Error> {
        let name = args.value("COMBINE")?;
        match &*keyword(name) {
            "RRF" => {}
            "LINEAR" => self.method = Method::Linear { weights: DEFAULT_WEIGHTS },
            _ => return Err(unsupported("COMBINE", name)),
        }
        let has_options = args.0.first().is_some_and(|word| count(word, "").is_ok());
        for (option, value) in
            has_options.then(|| pairs(args, "COMBINE")).transpose()?.into_iter().flatten()
        {
            match (&*keyword(option), &mut self.method) {
                ("WINDOW", _) => self.window = count(value, "WINDOW")?,
                ("YIELD_SCORE_AS", _) => self.names[2] = Some(value),
                ("CONSTANT", Method::ReciprocalRank { constant }) => {
                    *constant = magnitude(value, "CONSTANT")?;
                }
                ("ALPHA", Method::Linear { weights }) => weights[0] = magnitude(value, "ALPHA")?,
                ("BETA", Method::Linear { weights }) => weights[1] = magnitude(value, "BETA")?,
                _ => return Err(unknown(option)),
            }
        }
        if args.accept("YIELD_SCORE_AS") {
            self.names[2] = Some(args.value("YIELD_SCORE_AS")?);
        }
        Ok(())
    }

    /// The vector is a parameter, or is given in place.
    fn probe(&self, common: &CommonOptions<'a>) -> Result<Probe, Error> {
        let context = &common.context;
        let name = self.vector.strip_prefix(b"$");
        match (name, name.and_then(|name| context.parameters.get(name))) {
            (_, Some(blob)) => context.probe(self.field, blob),
            (Some(name), None) if name.is_ascii() => {
                Err(Error::invalid(format!("No such parameter `{}`", excerpt(name))))
            }
            _ => context.probe(self.field, self.vector),
        }
    }

    fn select_nearest(&self, request: &mut Request, probe: Probe) {
        let order = Order::Distance { probe: 0, descending: false };
        let k = if self.radius.is_some() { self.window } else { self.k.min(self.window) };
        if let Some(radius) = self.radius {
            let filter = std::mem::replace(&mut request.query, Query::All);
            request.query = Query::And(vec![filter, Query::VectorRange { probe: 0, radius }]);
        }
        let effort = probe.effort.filter(|_| self.radius.is_none()).map(|_| self.effort);
        request.probes.push(Probe { effort, ..probe });
        (request.knn, request.order, request.keep) = (Some(Knn { probe: 0, k }), order, k);
        request.projection.sort = Some(order);
    }
}

/// Reads a count, and that many arguments as names with their values.
fn pairs<'a>(
    args: &mut Arguments<'a>,
    option: &str,
) -> Result<impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a>, Error> {
    match args.list(option)?.as_chunks() {
        (pairs, []) => Ok(pairs.iter().map(|&[name, value]| (name, value))),
        _ => Err(bad(option, "expected pairs of a name and a value")),
    }
}
