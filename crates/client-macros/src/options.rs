//! Parses the arguments of the attribute.

use crate::template::Template;
use proc_macro2::{Ident, Span, TokenStream as Tokens};
use quote::quote;
use syn::ext::IdentExt;
use syn::meta::ParseNestedMeta;
use syn::parse::{Parse, ParseStream, Parser};
use syn::{Error, LitInt, LitStr, Result, Token, parenthesized};

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) name: String,
    pub(crate) ttl_ms: u64,
    pub(crate) key: Option<Template>,
    pub(crate) skipped: Vec<Ident>,
    pub(crate) tags: Vec<Template>,
    /// The name of the function that removes a result.
    pub(crate) invalidate: Option<Ident>,
    /// `None` leaves the choice to the error type.
    pub(crate) shares_errors: Option<bool>,
    /// Further calls of the cache's builder.
    pub(crate) settings: Tokens,
}

impl Options {
    pub(crate) fn parse(arguments: Tokens) -> Result<Options> {
        let mut options = Options::default();
        syn::meta::parser(|meta| options.set(&meta)).parse2(arguments)?;
        if options.name.is_empty() || options.ttl_ms == 0 {
            let usage = r#"expected #[cached(name = "user", ttl = "5m")]"#;
            return Err(Error::new(Span::call_site(), usage));
        }
        Ok(options)
    }

    fn set(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        let text = || meta.value()?.parse::<LitStr>();
        match &*meta.path.require_ident()?.to_string() {
            "name" => self.name = cache_name(text()?)?.value(),
            "key" => self.key = Some(Template::parse(&text()?)?),
            "ttl" => self.ttl_ms = millis(&text()?, 1)?,
            "skip" => self.skipped.extend(list(meta, Ident::parse_any)?),
            "tags" => self.tags.extend(list(meta, |input| Template::parse(&input.parse()?))?),
            "invalidate" => self.invalidate = Some(Ident::parse(meta.value()?)?),
            "errors" => match &*text()?.value() {
                "own" => self.shares_errors = Some(false),
                "shared" => self.shares_errors = Some(true),
                _ => return Err(meta.error(r#"expected "own" or "shared""#)),
            },
            "stale_while_revalidate" => {
                let ms = millis(&text()?, 0)?;
                self.settings
                    .extend(quote!(.stale_while_revalidate(::crabcache_client::millis(#ms))));
            }
            "near_cache" | "version" => {
                let (method, number) = (&meta.path, meta.value()?.parse::<LitInt>()?);
                self.settings.extend(quote!(.#method(#number)));
            }
            _ => {
                return Err(meta.error(
                    "expected name, key, ttl, skip, tags, invalidate, errors, \
                     stale_while_revalidate, near_cache or version",
                ));
            }
        }
        Ok(())
    }
}

fn list<T>(meta: &ParseNestedMeta<'_>, item: fn(ParseStream<'_>) -> Result<T>) -> Result<Vec<T>> {
    let content;
    parenthesized!(content in meta.input);
    Ok(content.parse_terminated(item, Token![,])?.into_iter().collect())
}

fn cache_name(name: LitStr) -> Result<LitStr> {
    let (text, is_allowed) =
        (name.value(), |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c));
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(Error::new(name.span(), "expected letters, digits, `_`, `-` and `.`"));
    }
    Ok(name)
}

fn millis(duration: &LitStr, least: u64) -> Result<u64> {
    const UNITS: [(&str, u64); 5] =
        [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let text = duration.value();
    let parse =
        |(unit, ms): (&str, u64)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(ms);
    let ms = UNITS.into_iter().find_map(parse).filter(|ms| *ms >= least);
    ms.ok_or_else(|| {
        Error::new(duration.span(), "expected a duration such as 500ms, 30s, 5m, 1h or 7d")
    })
}
