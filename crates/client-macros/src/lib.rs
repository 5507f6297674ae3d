//! The `#[cached]` attribute. Use it through `crabcache-client`, which documents it.

mod options;
mod parameters;
mod template;

use options::Options;
use proc_macro::TokenStream;
use proc_macro2::{Ident, TokenStream as Tokens};
use quote::quote;
use syn::ext::IdentExt;
use syn::{Error, GenericArgument, ItemFn, PathArguments, Result, ReturnType, Signature, Type};

/// Wrong arguments are compile errors.
#[proc_macro_attribute]
pub fn cached(arguments: TokenStream, item: TokenStream) -> TokenStream {
    expand(arguments.into(), item.into()).unwrap_or_else(Error::into_compile_error).into()
}

fn expand(arguments: Tokens, item: Tokens) -> Result<Tokens> {
    let options = Options::parse(arguments)?;
    let ItemFn { attrs, vis, sig, block, .. } = syn::parse2(item)?;
    let Some((result, value)) = result_types(&sig.output).filter(|_| sig.asyncness.is_some())
    else {
        return Err(Error::new_spanned(&sig, "expected an async function that returns a Result"));
    };
    let Key { expression: key, signature, warnings } = Key::new(&options, &sig)?;
    let Options { name, ttl_ms, settings, .. } = &options;
    let (statements, tags) = (&block.stmts, options.tags.iter().map(|tag| &tag.expression));
    let support = quote!(::crabcache_client::__cached);
    let probe = quote!(#support::Probe::<#result>(::std::marker::PhantomData));
    let sharing = match options.shares_errors {
        None => quote!(#probe.cached_sharing()),
        Some(true) => quote!(#support::sharing()),
        Some(false) => quote!(::std::option::Option::None),
    };
    let invalidate = options.invalidate.clone().map(|ident| {
        let output =
            syn::parse_quote!(-> ::std::result::Result<(), ::crabcache_client::CacheError>);
        let signature = Signature { ident, output, ..signature };
        let doc = format!("Removes the cached result of `{}` for these arguments.", sig.ident);
        quote! {
            #[doc = #doc]
            #[allow(unused_mut, unused_variables)]
            #vis #signature {
                let __key = #key;
                #support::remove(#name, __key).await
            }
        }
    });
    Ok(quote! {
        #(#attrs)* #vis #sig {
            static __CACHE: ::std::sync::OnceLock<::crabcache_client::Cache<str, #value>> =
                ::std::sync::OnceLock::new();
            #warnings
            let (__key, __tags) = (#key, [#(#tags),*]);
            let __load =
                ::crabcache_client::returning::<#result, _>(async move { #(#statements)* });
            let ::std::option::Option::Some((__client, __key)) = #support::client().zip(__key)
            else {
                return __load.await;
            };
            let __cache = __CACHE.get_or_init(|| {
                __client.cache(#name).ttl(::crabcache_client::millis(#ttl_ms)) #settings .build()
            });
            let __errors = {
                use #support::{ProbeMessage as _, ProbeSharing as _};
                (#sharing, #probe.cached_message())
            };
            #support::call(__cache, &__key, &__tags, __errors, __load).await
        }

        #invalidate
    })
}

/// How a call's key is computed.
struct Key {
    /// An expression of type `Option<String>`.
    expression: Tokens,
    /// The function's signature, with only the parameters that the key needs.
    signature: Signature,
    /// Statements that cause a warning for each argument that may have been forgotten.
    warnings: Tokens,
}

impl Key {
    fn new(options: &Options, signature: &Signature) -> Result<Key> {
        let variables: Vec<_> = signature.inputs.iter().flat_map(parameters::variables).collect();
        if let Some(unknown) = options.skipped.iter().find(|it| !variables.contains(it)) {
            return Err(Error::new(unknown.span(), "expected an argument of the function"));
        }
        let (used, unused): (Vec<_>, Vec<_>) =
            variables.into_iter().partition(|variable| match &options.key {
                Some(key) => key.variables.contains(&variable.unraw().to_string()),
                None => !options.skipped.contains(variable),
            });
        // A parameter without a name, such as `_: PhantomData<T>`, has not been skipped.
        let is_used = |variables: &[Ident]| variables.iter().any(|it| used.contains(it));
        let unskipped = parameters::narrow(signature, |it| it.is_empty() || is_used(it));
        let signature = parameters::narrow(signature, is_used);
        let expression = match &options.key {
            Some(template::Template { expression, .. }) => {
                quote!(::std::option::Option::Some(#expression))
            }
            None if parameters::is_generic(&unskipped) => {
                let advice = "expected `key` or `skip`, since the default key cannot tell the \
                              types of a generic function apart";
                return Err(Error::new(signature.ident.span(), advice));
            }
            None => {
                let parts =
                    used.iter().map(|it| quote!(::crabcache_client::__cached::key_part(&#it)));
                let closure = quote!(::std::any::type_name_of_val(&|| ()));
                quote!(::crabcache_client::__cached::key_of(#closure, [#(#parts),*]))
            }
        };
        let forgotten = unused.iter().filter(|variable| !options.skipped.contains(variable));
        Ok(Key { expression, signature, warnings: forgotten.map(warning).collect() })
    }
}

/// On stable Rust, a macro can warn only by using something deprecated.
fn warning(variable: &Ident) -> Tokens {
    let placeholder =
        if variable == "self" { "self.field".into() } else { variable.unraw().to_string() };
    let note = format!(
        "calls that differ only in `{variable}` get the same cached result: add \
         `{{{placeholder}}}` to the key, or write `skip({variable})`"
    );
    let marker = Ident::new("ArgumentMissingFromCacheKey", variable.span());
    quote!({
        #[deprecated(note = #note)]
        struct #marker;
        let _ = #marker;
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

#[cfg(test)]
mod tests {
    #[test]
    fn each_forgotten_argument_gets_a_warning() {
        let item = "async fn f(&self, id: u8, Path((a, _)): P, r#type: u8) -> Result<u8> {}";
        for (options, expected) in [
            ("", &[][..]),
            (r#"key = "id""#, &["{self.field}", "{id}", "{a}", "{type}"]),
            (r#"key = "{{id}}{self.x}{type}", tags("{a}")"#, &["{id}", "{a}"]),
            (r#"key = "{id:0a$}", skip(self, r#type)"#, &[]),
        ] {
            let arguments = format!(r#"name = "a", ttl = "1s", {options}"#).parse().unwrap();
            let code = super::expand(arguments, item.parse().unwrap()).unwrap().to_string();
            let named = code.split("add `").skip(1).filter_map(|it| it.split('`').next());
            assert_eq!(named.collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn mistakes_say_what_was_expected() {
        let (valid, function) =
            (r#"name = "a", key = "", ttl = "1s""#, "async fn f() -> Result<u8> {}");
        for (arguments, item, expected) in [
            (r#"name = "a""#, function, "expected #[cached("),
            (r#"name = "a:b""#, function, "expected letters"),
            (r#"ttl = "5""#, function, "expected a duration"),
            (r#"ttl = "0s""#, function, "expected a duration"),
            (r#"key = "{}""#, function, "expected placeholders"),
            (r#"key = "{a.}""#, function, "expected placeholders"),
            (r#"tags("{a")"#, function, "expected placeholders"),
            (r#"errors = "all""#, function, "expected \"own"),
            (r#"name = "a", ttl = "1s", skip(db)"#, function, "expected an argument"),
            (r#"name = "a", ttl = "1s""#, "async fn f<T>() -> Result<u8> {}", "expected `key`"),
            (
                r#"name = "a", ttl = "1s""#,
                "async fn f<T>(_: P<T>, a: u8) -> Result<u8> {}",
                "expected `key`",
            ),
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
