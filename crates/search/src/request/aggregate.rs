//! Parses the options of FT.AGGREGATE into the stages of a pipeline.

use super::load::{Origin, Projection, check_columns};
use super::options::{CommonOptions, property};
use super::{CursorOptions, Order, Request};
use crate::arguments::{Arguments, bad, keyword};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{CURSOR_IDLE_MS_MAX, DEFAULT_CURSOR_ROWS, DEFAULT_ROWS, ROWS_MAX, STAGES_MAX};
use crate::pipeline::{Expression, Reducer, SortKey, Stage};

type Words<'a> = &'a [&'a [u8]];

/// A step as it was written. Its names can be resolved only after the query, which names distances
/// and whose parameters may come last.
enum Step<'a> {
    Load(Words<'a>),
    Apply { text: &'a [u8], alias: Option<&'a [u8]> },
    Filter(&'a [u8]),
    Group(Words<'a>, Vec<Reduce<'a>>),
    Sort { keys: Words<'a>, max: Option<usize> },
    Limit { offset: usize, count: usize },
}

struct Reduce<'a> {
    function: &'a [u8],
    args: Words<'a>,
    alias: Option<&'a [u8]>,
}

pub(super) fn parse<'a>(
    request: &mut Request,
    mut common: CommonOptions<'a>,
    mut args: Arguments<'a>,
) -> Result<(), Error> {
    let text = args.value("FT.AGGREGATE")?;
    let (mut steps, mut adds_scores) = (Vec::new(), false);
    while let Some(word) = args.next() {
        let option = &*keyword(word);
        match option {
            "ADDSCORES" => adds_scores = true,
            "WITHCURSOR" => request.cursor = Some(cursor(&mut args)?),
            "WITHSCHEMA" => return Err(Error::unsupported(option)),
            "LOAD" if args.accept("*") => request.projection.everything = true,
            "LOAD" => steps.push(Step::Load(args.list(option)?)),
            "APPLY" => steps.push(Step::Apply { text: args.value(option)?, alias: args.alias()? }),
            "FILTER" => steps.push(Step::Filter(args.value(option)?)),
            "GROUPBY" => steps.push(Step::Group(args.list(option)?, reducers(&mut args)?)),
            "SORTBY" => {
                let keys = args.list(option)?;
                let max = args.accept("MAX").then(|| args.count("MAX")).transpose()?;
                // A LIMIT just before SORTBY applies to the sorted rows.
                let limit = steps.pop_if(|step| matches!(step, Step::Limit { .. }));
                steps.push(Step::Sort { keys, max: max.filter(|&max| max > 0) });
                steps.extend(limit);
            }
            "LIMIT" => {
                steps.push(Step::Limit { offset: args.count(option)?, count: args.count(option)? });
            }
            _ => common.read(word, &mut args)?,
        }
        check_limit("the number of steps", steps.len(), STAGES_MAX)?;
    }
    common.apply(text, request)?;
    request.add_distances(|_| true)?;
    if adds_scores {
        request.scorer = Some(common.scorer);
        request.projection.add(b"__score", Origin::Score)?;
    }
    let mut planner = Planner { request, grouped: None };
    for (position, step) in steps.iter().enumerate() {
        planner.add(step, &steps[position + 1..], &common)?;
    }
    planner.finish();
    Ok(())
}

fn cursor(args: &mut Arguments<'_>) -> Result<CursorOptions, Error> {
    let (mut count, mut idle_ms) = (0, 0);
    loop {
        if args.accept("COUNT") {
            count = args.count("COUNT")?;
        } else if args.accept("MAXIDLE") {
            idle_ms = CURSOR_IDLE_MS_MAX.min(args.count("MAXIDLE")? as u64);
        } else {
            return Ok(CursorOptions {
                count: if count == 0 { DEFAULT_CURSOR_ROWS } else { count },
                idle_ms: if idle_ms == 0 { CURSOR_IDLE_MS_MAX } else { idle_ms },
            });
        }
    }
}

fn reducers<'a>(args: &mut Arguments<'a>) -> Result<Vec<Reduce<'a>>, Error> {
    let mut reducers = Vec::new();
    while args.accept("REDUCE") {
        let function = args.value("REDUCE")?;
        reducers.push(Reduce { function, args: args.list("REDUCE")?, alias: args.alias()? });
        check_columns(reducers.len())?;
    }
    Ok(reducers)
}

impl Reduce<'_> {
    fn name(&self) -> Vec<u8> {
        if let Some(alias) = self.alias {
            return alias.to_vec();
        }
        let args = self.args.iter().map(|word| property(word)).collect::<Vec<_>>().join(&b',');
        [b"__generated_alias", self.function, &args].concat().to_ascii_lowercase()
    }
}

struct Planner<'a> {
    request: &'a mut Request,
    /// The columns since the last GROUPBY.
    grouped: Option<Projection>,
}

impl Planner<'_> {
    fn columns(&mut self) -> &mut Projection {
        self.grouped.as_mut().unwrap_or(&mut self.request.projection)
    }

    /// Finds a column. Before any GROUPBY, a field of the schema needs no LOAD.
    fn resolve(&mut self, name: &[u8]) -> Result<usize, Error> {
        let name = property(name);
        if let Some(column) = self.columns().find(name) {
            return Ok(column);
        }
        if self.grouped.is_some() {
            let name = excerpt(name);
            return Err(Error::invalid(format!("Property `{name}` is not a result of GROUPBY")));
        }
        let origin = match self.request.origin(name)? {
            Origin::Key => Origin::Key,
            member @ Origin::Member(_) if self.request.projection.everything => member,
            _ => Origin::Field(self.request.definition.property(name)?),
        };
        self.columns().add(name, origin)
    }

    fn add(
        &mut self,
        step: &Step<'_>,
        later: &[Step<'_>],
        common: &CommonOptions<'_>,
    ) -> Result<(), Error> {
        let parameters = &common.context.parameters;
        let mut parse = |text| Expression::parse(text, parameters, &mut |name| self.resolve(name));
        let stage = match *step {
            Step::Load(names) => return self.load(Arguments(names)),
            Step::Apply { text, alias } => Stage::Apply {
                expression: parse(text)?,
                column: self.columns().add(alias.unwrap_or(text), Origin::Nothing)?,
            },
            Step::Filter(text) => Stage::Filter(parse(text)?),
            Step::Group(names, ref reducers) => self.group(names, reducers)?,
            Step::Sort { keys, max } => self.sort(Arguments(keys), max, later)?,
            Step::Limit { offset, count } => Stage::Limit { offset, count },
        };
        self.request.output.stages.push(stage);
        Ok(())
    }

    fn load(&mut self, mut names: Arguments<'_>) -> Result<(), Error> {
        if self.grouped.is_some() {
            return Err(bad("LOAD", "it must come before GROUPBY"));
        }
        check_columns(names.0.len())?;
        while let Some(name) = names.next().map(property) {
            let origin = self.request.origin(name)?;
            self.columns().add(names.alias()?.unwrap_or(name), origin)?;
        }
        Ok(())
    }

    fn sort(
        &mut self,
        mut names: Arguments<'_>,
        max: Option<usize>,
        later: &[Step<'_>],
    ) -> Result<Stage, Error> {
        let mut keys = Vec::new();
        while let Some(name) = names.next() {
            keys.push((SortKey::Column(self.resolve(name)?), names.is_descending()));
            check_columns(keys.len())?;
        }
        let keep = match (max, later) {
            (_, [Step::Limit { offset, count }, ..]) => offset.saturating_add(*count),
            (Some(max), _) => max,
            _ if later.iter().any(|step| matches!(step, Step::Limit { .. } | Step::Group(..))) => {
                usize::MAX
            }
            _ => DEFAULT_ROWS,
        };
        Ok(Stage::Sort { keys: keys.into(), keep })
    }

    fn group(&mut self, names: Words<'_>, steps: &[Reduce<'_>]) -> Result<Stage, Error> {
        let mut columns = Projection::default();
        let mut add = |name: &[u8]| match columns.find(name) {
            Some(_) => Err(bad("GROUPBY", &format!("`{}` is given twice", excerpt(name)))),
            None => columns.add(name, Origin::Nothing),
        };
        let (mut by, mut reducers) = (Vec::new(), Vec::new());
        for name in names {
            by.push(self.resolve(name)?);
            add(property(name))?;
        }
        for step in steps {
            reducers
                .push(Reducer::parse(step.function, step.args, &mut |name| self.resolve(name))?);
            add(&step.name())?;
        }
        self.grouped = Some(columns);
        Ok(Stage::Group { by, reducers })
    }

    fn finish(mut self) {
        self.request.output.names = self.columns().names.clone();
        self.request.projection.everything &= self.grouped.is_none();
        let mut stages = self.request.output.stages.iter();
        let needed = match stages.find(|stage| !matches!(stage, Stage::Apply { .. })) {
            Some(Stage::Limit { offset, count }) => offset.saturating_add(*count),
            _ => usize::MAX,
        };
        // One more row than is allowed lets the merge fail instead of omitting rows.
        self.request.select(Order::Key, needed.min(ROWS_MAX + 1));
    }
}
