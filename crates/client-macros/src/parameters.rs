//! Finds a function's variables, and the part of its signature that a key depends on.

use proc_macro2::{Ident, TokenTree};
use quote::ToTokens;
use syn::{FnArg, GenericParam, Pat, Signature};

/// The variables that a parameter binds.
pub(crate) fn variables(parameter: &FnArg) -> Vec<Ident> {
    match parameter {
        FnArg::Receiver(receiver) => vec![receiver.self_token.into()],
        FnArg::Typed(typed) => bindings(&typed.pat),
    }
}

fn bindings(pattern: &Pat) -> Vec<Ident> {
    match pattern {
        Pat::Ident(it) => vec![it.ident.clone()],
        Pat::Or(it) => it.cases.iter().take(1).flat_map(bindings).collect(),
        Pat::Paren(it) => bindings(&it.pat),
        Pat::Reference(it) => bindings(&it.pat),
        Pat::Slice(it) => it.elems.iter().flat_map(bindings).collect(),
        Pat::Struct(it) => it.fields.iter().flat_map(|field| bindings(&field.pat)).collect(),
        Pat::Tuple(it) => it.elems.iter().flat_map(bindings).collect(),
        Pat::TupleStruct(it) => it.elems.iter().flat_map(bindings).collect(),
        _ => Vec::new(),
    }
}

/// The signature with only the parameters whose variables `keeps` accepts, and without the generics
/// of the others.
pub(crate) fn narrow(signature: &Signature, keeps: impl Fn(&[Ident]) -> bool) -> Signature {
    let is_kept = |parameter: &&FnArg| keeps(&variables(parameter));
    let mut narrow = signature.clone();
    narrow.inputs = signature.inputs.iter().filter(is_kept).cloned().collect();
    let dropped: Vec<_> = (signature.generics.params.iter().map(name_of))
        .filter(|name| mentions(&signature.inputs, name) && !mentions(&narrow.inputs, name))
        .collect();
    let generics = signature.generics.params.iter().filter(|it| !dropped.contains(&name_of(it)));
    narrow.generics.params = generics.cloned().collect();
    if let Some(clause) = &mut narrow.generics.where_clause {
        let bounds = std::mem::take(&mut clause.predicates).into_iter();
        clause.predicates =
            bounds.filter(|it| !dropped.iter().any(|name| mentions(it, name))).collect();
    }
    narrow
}

/// Whether a result may depend on a type or a constant that the caller chooses.
pub(crate) fn is_generic(signature: &Signature) -> bool {
    mentions(&signature.inputs, "impl")
        || signature.generics.params.iter().any(|it| !matches!(it, GenericParam::Lifetime(_)))
}

fn name_of(parameter: &GenericParam) -> String {
    match parameter {
        GenericParam::Lifetime(it) => it.lifetime.ident.to_string(),
        GenericParam::Type(it) => it.ident.to_string(),
        GenericParam::Const(it) => it.ident.to_string(),
    }
}

fn mentions(code: &impl ToTokens, word: &str) -> bool {
    code.to_token_stream().into_iter().any(|token| match token {
        TokenTree::Ident(ident) => ident == word,
        TokenTree::Group(group) => mentions(&group.stream(), word),
        _ => false,
    })
}
