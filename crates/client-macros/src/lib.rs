//! The `#[cached]` attribute. Use it through `crabcache-client`, which documents it.

use proc_macro::TokenStream;
use proc_macro2::{Span, TokenStream as Tokens};
use quote::quote;
use syn::parse::Parser;
use syn::{
    Error, GenericArgument, ItemFn, LitInt, LitStr, PathArguments, Result, ReturnType, Type,
};

/// Wrong arguments are compile errors.
#[proc_macro_attribute]
pub fn cached(arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand(arguments.into(), item.into()).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(arguments: Tokens, item: Tokens) -> Result<Tokens> {
    let (mut name, mut key, mut ttl, mut options) = (None, None, None, Tokens::new());
    let parser = syn::meta::parser(|meta| {
        match &*meta.path.require_ident()?.to_string() {
            "name" => name = Some(cache_name(meta.value()?.parse()?)?),
            "key" => key = Some(meta.value()?.parse::<LitStr>()?),
            "ttl" => ttl = Some(millis(&meta.value()?.parse()?, 1)?),
            "stale_while_revalidate" => {
                let ms = millis(&meta.value()?.parse()?, 0)?;
                options.extend(quote!(.stale_while_revalidate(::crabcache_client::millis(#ms))));
            }
            "near_cache" | "version" => {
                let (method, number) = (&meta.path, meta.value()?.parse::<LitInt>()?);
                options.extend(quote!(.#method(#number)));
            }
            _ => {
                return Err(meta.error(
                    "expected name, key, ttl, stale_while_revalidate, near_cache or version",
                ));
            }
        }
        Ok(())
    });
    parser.parse2(arguments)?;
    let (Some(name), Some(key), Some(ttl)) = (name, key, ttl) else {
        let usage = r#"expected #[cached(name = "user", key = "{id}", ttl = "5m")]"#;
        return Err(Error::new(Span::call_site(), usage));
    };
    let ItemFn { attrs, vis, sig, block } = syn::parse2(item)?;
    let Some((result, value)) = result_types(&sig.output).filter(|_| sig.asyncness.is_some())
    else {
        return Err(Error::new_spanned(&sig, "expected an async function that returns a Result"));
    };
    let statements = &block.stmts;
    Ok(quote! {
        #(#attrs)* #vis #sig {
            static __CACHE: ::std::sync::OnceLock<::crabcache_client::Cache<str, #value>> =
                ::std::sync::OnceLock::new();
            let __key = ::std::fmt::format(::std::format_args!(#key));
            let __load =
                ::crabcache_client::returning::<#result, _>(async move { #(#statements)* });
            let ::std::option::Option::Some(__client) = ::crabcache_client::Client::global() else {
                return __load.await;
            };
            let __cache = __CACHE.get_or_init(|| {
                __client.cache(#name).ttl(::crabcache_client::millis(#ttl)) #options .build()
            });
            __cache.get_or_set(&__key, || __load).await.map_err(::std::convert::From::from)
        }
    })
}

/// The return type, and its first type argument.
fn result_types(output: &ReturnType) -> Option<(&Type, &GenericArgument)> {
    let ReturnType::Type(_, result) = output else { return None };
    let Type::Path(path) = &**result else { return None };
    let last = path.path.segments.last().filter(|it| it.ident.to_string().ends_with("Result"))?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    Some((result, arguments.args.first()?))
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

#[cfg(test)]
mod tests {
    #[test]
    fn mistakes_say_what_was_expected() {
        let (valid, function) =
            (r#"name = "a", key = "", ttl = "1s""#, "async fn f() -> Result<u8> {}");
        for (arguments, item, expected) in [
            (r#"name = "a""#, function, "expected #[cached("),
            (r#"name = "a:b""#, function, "expected letters"),
            (r#"ttl = "5""#, function, "expected a duration"),
            (r#"ttl = "0s""#, function, "expected a duration"),
            ("size = 1", function, "expected name, key"),
            (valid, "fn f() -> Result<u8> {}", "expected an async"),
            (valid, "async fn f() -> Option<u8> {}", "expected an async"),
        ] {
            let error =
                super::expand(arguments.parse().unwrap(), item.parse().unwrap()).unwrap_err();
            assert!(error.to_string().starts_with(expected), "{error}");
        }
    }
}
