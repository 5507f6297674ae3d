//! Parses the options of FT.SEARCH.

use super::load::{Origin, check_columns};
use super::options::{CommonOptions, property, sort_keys};
use super::{Highlight, Order, Request};
use crate::arguments::{Arguments, keyword};
use crate::error::{Error, check_limit};
use crate::limits::{DEFAULT_ROWS, FIELDS_MAX, LISTED_MAX, ROWS_MAX};
use crate::pipeline::Stage;
use crate::query::{Bound, Context, Query, circle, range};
use crate::schema::{Definition, FieldKind};
use crate::text::StopWords;

static NO_STOP_WORDS: StopWords = StopWords::Custom(Vec::new());

pub(super) fn parse<'a>(
    request: &mut Request,
    mut common: CommonOptions<'a>,
    mut args: Arguments<'a>,
) -> Result<(), Error> {
    let text = args.value("FT.SEARCH")?;
    let (mut offset, mut count) = (0, DEFAULT_ROWS);
    let (mut sort_by, mut returned, mut keys, mut filters) = (None, None, None, Vec::new());
    while let Some(word) = args.next() {
        let option = &*keyword(word);
        match option {
            "NOCONTENT" => request.output.no_content = true,
            "WITHSCORES" => request.output.scores = true,
            "WITHSORTKEYS" => request.output.sort_keys = true,
            "NOSTOPWORDS" => common.context.stop_words = &NO_STOP_WORDS,
            "INFIELDS" => common.context.in_fields = args.list(option)?,
            "LIMIT" => (offset, count) = (args.count(option)?, args.count(option)?),
            "SORTBY" => sort_by = Some((property(args.value(option)?), args.is_descending())),
            "RETURN" => returned = Some(args.list(option)?),
            "HIGHLIGHT" => request.highlight = Some(highlight(&mut args, &request.definition)?),
            "INKEYS" => keys = Some(in_keys(args.list(option)?)?),
            "FILTER" | "GEOFILTER" => {
                filters.push(filter(option, &mut args, &common.context)?);
                check_limit("the number of filters", filters.len(), FIELDS_MAX)?;
            }
            _ => common.read(word, &mut args)?,
        }
    }
    check_limit("the number of fields", common.context.in_fields.len(), FIELDS_MAX)?;
    check_limit("the number of rows in LIMIT", offset.saturating_add(count), ROWS_MAX)?;
    common.apply(text, request)?;
    filters.extend(keys);
    if !filters.is_empty() {
        filters.insert(0, std::mem::replace(&mut request.query, Query::All));
        request.query = Query::And(filters);
    }
    if let Some((name, descending)) = sort_by {
        request.projection.sort = Some(match request.find_distance(name) {
            Some(probe) => Order::Distance { probe, descending },
            None => Order::Field { field: request.definition.property(name)?, descending },
        });
    }
    plan_page(request, offset, count);
    let needs_scores = count > 0 && (request.output.scores || request.order == Order::Score);
    request.scorer = needs_scores.then_some(common.scorer);
    request.output.no_content |= returned.is_some_and(<[_]>::is_empty);
    if !request.output.no_content {
        plan_columns(request, returned)?;
    }
    Ok(())
}

fn highlight(args: &mut Arguments<'_>, definition: &Definition) -> Result<Highlight, Error> {
    let (mut fields, mut tags) = (Vec::new(), [b"<b>".to_vec(), b"</b>".to_vec()]);
    loop {
        if args.accept("FIELDS") {
            let names = args.list("FIELDS")?;
            check_limit("the number of fields", names.len(), FIELDS_MAX)?;
            fields = names.iter().map(|it| definition.property(it)).collect::<Result<_, _>>()?;
        } else if args.accept("TAGS") {
            tags = [args.value("TAGS")?.to_vec(), args.value("TAGS")?.to_vec()];
        } else {
            let is_text =
                |id: &usize| matches!(definition.fields[*id].kind, FieldKind::Text { .. });
            let is_named = |id: &usize| fields.is_empty() || fields.contains(id);
            let fields = (0..definition.fields.len()).filter(is_text).filter(is_named).collect();
            return Ok(Highlight { fields, tags });
        }
    }
}

fn in_keys(keys: &[&[u8]]) -> Result<Query, Error> {
    check_limit("the number of keys in INKEYS", keys.len(), LISTED_MAX)?;
    let mut keys: Vec<_> = keys.iter().map(|key| key.to_vec()).collect();
    keys.sort();
    keys.dedup();
    Ok(Query::Keys(keys))
}

fn filter(option: &str, args: &mut Arguments<'_>, context: &Context<'_>) -> Result<Query, Error> {
    let field = args.value(option)?;
    let mut bound = || Bound::parse(args.value(option)?);
    if option == "FILTER" {
        range(context, field, bound()?, bound()?)
    } else {
        circle(context, field, [bound()?, bound()?, bound()?], args.value(option)?)
    }
}

fn plan_page(request: &mut Request, offset: usize, count: usize) {
    let keep = if count == 0 { 0 } else { offset + count };
    let nearest = request.knn.map(|knn| Order::Distance { probe: knn.probe, descending: false });
    match request.projection.sort {
        // Any of the neighbours may be the first in another order.
        Some(order) if nearest.is_some_and(|nearest| nearest != order) => {
            request.select(order, ROWS_MAX);
            request.output.stages.push(Stage::Sort { keys: sort_keys(order), keep });
        }
        Some(order) => request.select(order, keep),
        None if request.output.scores || request.query.is_ranked() => {
            request.select(Order::Score, keep);
        }
        None => request.select(Order::Key, keep),
    }
    if offset > 0 {
        request.output.stages.push(Stage::Limit { offset, count });
    }
}

/// As in Redis, distances come first, and then the field of SORTBY.
fn plan_columns(request: &mut Request, returned: Option<&[&[u8]]>) -> Result<(), Error> {
    let mut args = Arguments(returned.unwrap_or_default());
    let mut columns = Vec::new();
    while let Some(name) = args.next() {
        columns.push((name, args.alias()?.unwrap_or(name)));
        check_columns(columns.len())?;
    }
    let is_wanted = |name: &[u8]| returned.is_none() || columns.contains(&(name, name));
    request.add_distances(is_wanted)?;
    if let Some(Order::Field { field: id, .. }) = request.projection.sort
        && let field = &request.definition.fields[id]
        && is_wanted(&field.name)
    {
        // A whole hash is returned as it is stored, without reformatting its numbers.
        let is_stored =
            returned.is_none() && field.path.is_none() && field.name == field.identifier;
        let origin = if is_stored { Origin::Member(field.name.clone()) } else { Origin::Field(id) };
        request.projection.add(&field.name, origin)?;
    }
    for (name, alias) in columns {
        request.projection.add(alias, request.origin(name)?)?;
    }
    request.projection.everything = returned.is_none();
    request.output.names.clone_from(&request.projection.names);
    Ok(())
}
