//! Parses the options of FT.AGGREGATE into the stages of a pipeline.

use super::load::{Origin, Projection, check_columns};
use super::options::{CommonOptions, property};
use super::{CursorOptions, Order, Request};
use crate::arguments::{Arguments, bad, keyword};
use crate::error::{Error, check_limit, excerpt};
use crate::limits::{CURSOR_IDLE_MS_MAX, DEFAULT_CURSOR_ROWS, DEFAULT_ROWS, ROWS_MAX, STAGES_MAX};
use crate::pipeline::{Expression, Reducer, SortKey, Stage};
use crate::schema::{FieldId, FieldKind, Source};

type Words<'a> = &'a [&'a [u8]];

/// A step as it was written. Its names can be resolved only after the query, which names distances
/// and whose parameters may come last.
pub(super) enum Step<'a> {
    Load(Words<'a>),
    Apply { text: &'a [u8], alias: Option<&'a [u8]> },
    Filter(&'a [u8]),
    Group(Words<'a>, Vec<Reduce<'a>>),
    Sort { keys: Words<'a>, max: Option<usize> },
    Limit { offset: usize, count: usize },
}

pub(super) struct Reduce<'a> {
    function: &'a [u8],
    args: Words<'a>,
    alias: Option<&'a [u8]>,
}

/// The steps of a request, in order.
#[derive(Default)]
pub(super) struct Steps<'a> {
    pub all: Vec<Step<'a>>,
    pub loads_all: bool,
}

impl<'a> Steps<'a> {
    /// Reads the step or the common option that begins with `word`.
    pub(super) fn read(
        &mut self,
        word: &[u8],
        args: &mut Arguments<'a>,
        common: &mut CommonOptions<'a>,
    ) -> Result<(), Error> {
        let (option, steps) = (&*keyword(word), &mut self.all);
        match option {
            "WITHSCHEMA" => return Err(Error::unsupported(option)),
            "LOAD" if args.accept("*") => self.loads_all = true,
            "LOAD" => steps.push(Step::Load(args.list(option)?)),
            "APPLY" => steps.push(Step::Apply { text: args.value(option)?, alias: args.alias()? }),
            "FILTER" => steps.push(Step::Filter(args.value(option)?)),
            "GROUPBY" => steps.push(Step::Group(args.list(option)?, reducers(args)?)),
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
            _ => common.read(word, args)?,
        }
        check_limit("the number of steps", steps.len(), STAGES_MAX)
    }
}

pub(super) fn parse<'a>(
    request: &mut Request,
    mut common: CommonOptions<'a>,
    mut args: Arguments<'a>,
) -> Result<(), Error> {
    let text = args.value("FT.AGGREGATE")?;
    let (mut steps, mut adds_scores) = (Steps::default(), false);
    while let Some(word) = args.next() {
        match &*keyword(word) {
            "ADDSCORES" => adds_scores = true,
            "WITHCURSOR" => request.cursor = Some(cursor(&mut args)?),
            _ => steps.read(word, &mut args, &mut common)?,
        }
    }
    common.apply(text, request)?;
    request.add_distances(|_| true)?;
    if adds_scores {
        request.scorer = Some(common.scorer);
        request.projection.add(b"__score", Origin::Score)?;
    }
    Planner::plan(request, &steps, &common)?;
    select_rows(request);
    Ok(())
}

/// FT.TAGVALS groups all documents by their tags.
pub(super) fn tag_values(request: &mut Request, mut args: Arguments<'_>) -> Result<(), Error> {
    let name = args.value("FT.TAGVALS")?;
    let id = request.definition.find(name).ok_or(Error::Exactly("No such field"))?;
    if !matches!(request.definition.fields[id].kind, FieldKind::Tag { .. }) {
        return Err(Error::Exactly("Not a tag field"));
    }
    let column = request.projection.add(name, Origin::Tags(id))?;
    let has_tag = Expression::exists(0);
    let group = Stage::Group { by: vec![column], reducers: Vec::new() };
    request.output.stages = vec![group, Stage::Filter(has_tag)];
    select_rows(request);
    Ok(())
}

/// Decides which rows each node returns, and which stages it runs on them first.
fn select_rows(request: &mut Request) {
    let stages = &mut request.output.stages;
    let needed = match stages.iter().find(|stage| !matches!(stage, Stage::Apply { .. })) {
        Some(Stage::Limit { offset, count }) => offset.saturating_add(*count),
        _ => usize::MAX,
    };
    let is_on_one_row = |stage: &Stage| matches!(stage, Stage::Apply { .. } | Stage::Filter(_));
    let next = stages.iter().take_while(|stage| is_on_one_row(stage)).count();
    let is_reducible = match stages.get_mut(next).filter(|_| request.knn.is_none()) {
        Some(Stage::Group { .. }) => true,
        Some(Stage::Sort { keys, keep }) if *keep <= ROWS_MAX => {
            *keys = keys.iter().copied().chain([(SortKey::Key, false)]).collect();
            true
        }
        _ => false,
    };
    // One more row than is allowed lets the merge fail instead of omitting rows.
    request.select(Order::Key, needed.min(ROWS_MAX + 1));
    request.reduced_stage = is_reducible.then_some(next + 1);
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

pub(super) struct Planner<'a> {
    request: &'a mut Request,
    /// The columns since the last GROUPBY.
    grouped: Option<Projection>,
}

impl Planner<'_> {
    /// Adds the columns and the stages for these steps to a request.
    pub(super) fn plan(
        request: &mut Request,
        steps: &Steps<'_>,
        common: &CommonOptions<'_>,
    ) -> Result<(), Error> {
        request.projection.everything = steps.loads_all;
        let mut planner = Planner { request, grouped: None };
        for (position, step) in steps.all.iter().enumerate() {
            planner.add(step, &steps.all[position + 1..], common)?;
        }
        let Projection { names, origins, .. } = planner.columns();
        let is_hidden = |column: &usize| matches!(origins[*column], Origin::Compared(_));
        let (names, hidden) = (names.clone(), (0..names.len()).filter(is_hidden).collect());
        let Planner { request, grouped } = planner;
        (request.output.names, request.output.hidden) = (names, hidden);
        request.projection.everything &= grouped.is_none();
        Ok(())
    }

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
            known @ (Origin::Key | Origin::Score) => known,
            member @ Origin::Member(_) if self.request.projection.everything => member,
            _ => self.unloaded(self.request.definition.property(name)?),
        };
        self.columns().add(name, origin)
    }

    /// How a field enters the pipeline if no LOAD names it. Both rules are those of Redis.
    fn unloaded(&self, id: FieldId) -> Origin {
        let Request { definition, projection, .. } = &*self.request;
        let field = &definition.fields[id];
        let is_in_content = projection.everything && field.name == field.identifier;
        match field.kind {
            _ if definition.source() == Source::Json => Origin::Field(id),
            FieldKind::Numeric if is_in_content => Origin::Compared(id),
            FieldKind::Text { .. } | FieldKind::Tag { .. }
                if field.is_folded() && !is_in_content =>
            {
                Origin::Folded(id)
            }
            _ => Origin::Field(id),
        }
    }

    /// Like [`Projection::add`], for a column that replies have as it is.
    fn add_named(&mut self, name: &[u8], origin: Origin) -> Result<usize, Error> {
        let is_loaded = origin.field().is_some();
        let column = self.columns().add(name, origin)?;
        match &mut self.columns().origins[column] {
            origin @ &mut Origin::Compared(id) => *origin = Origin::Field(id),
            origin @ &mut Origin::Folded(id) if is_loaded => *origin = Origin::Field(id),
            _ => {}
        }
        Ok(column)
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
                column: self.add_named(alias.unwrap_or(text), Origin::Nothing)?,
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
            self.add_named(names.alias()?.unwrap_or(name), origin)?;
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
}
