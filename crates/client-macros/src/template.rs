//! The format strings of keys and tags, which may also name fields, as in `{query.id}`.

use proc_macro2::TokenStream as Tokens;
use quote::{format_ident, quote};
use syn::{Error, Expr, LitStr, Result};

pub(crate) struct Template {
    /// An expression of type `String`.
    pub(crate) expression: Tokens,
    /// The variables that it reads.
    pub(crate) variables: Vec<String>,
}

impl Template {
    pub(crate) fn parse(literal: &LitStr) -> Result<Template> {
        let (text, span) = (literal.value(), literal.span());
        let invalid = || Error::new(span, "expected placeholders such as {id} or {self.tenant}");
        let (mut format, mut rest) = (String::new(), &*text);
        let (mut fields, mut variables) = (Vec::new(), Vec::new());
        while let Some((before, after)) = rest.split_once('{') {
            format += before;
            if let Some(after) = after.strip_prefix('{') {
                format += "{{";
                rest = after;
                continue;
            }
            let (placeholder, after) = after.split_once('}').ok_or_else(invalid)?;
            let (path, style) = placeholder.split_once(':').unwrap_or((placeholder, ""));
            let variable = path.split('.').next().map(str::trim).filter(|it| !it.is_empty());
            variables.push(variable.ok_or_else(invalid)?.trim_start_matches("r#").to_owned());
            variables.extend(counts(style));
            if path.contains('.') {
                let value: Expr = LitStr::new(path, span).parse().map_err(|_| invalid())?;
                let name = format_ident!("__field{}", fields.len());
                format += &format!("{{{name}:{style}}}");
                fields.push(quote!(#name = #value));
            } else {
                format += &format!("{{{placeholder}}}");
            }
            rest = after;
        }
        let format = LitStr::new(&(format + rest), span);
        let expression = quote!(::std::fmt::format(::std::format_args!(#format #(, #fields)*)));
        Ok(Template { expression, variables })
    }
}

/// The variables that give a width or a precision, as in `0width$.digits$`.
fn counts(style: &str) -> impl Iterator<Item = String> {
    style.rsplit('$').skip(1).filter_map(|before| {
        let word = before.rsplit(|c: char| !c.is_alphanumeric() && c != '_').next()?;
        Some(word.trim_start_matches('0').to_owned())
    })
}
