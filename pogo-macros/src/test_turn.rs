//! Makes a direct call of a write behave as on a member, if its context is that of a unit test.
//!
//! The method gets a first statement that begins a turn, calls the method again, and ends the turn. The rest of its body stays
//! as it is, so that errors and lints are reported in the same way.

use std::mem;

use proc_macro2::Span;
use quote::quote;
use syn::{FnArg, Ident, ImplItemFn, Pat, Stmt, parse_quote};

use crate::method::Method;

/// Leaves reads unchanged, and methods that cannot see their context.
pub(crate) fn wrap(function: &mut ImplItemFn, method: &Method) {
    let Some(context) = &method.context else { return };
    let Some(state) = function.sig.receiver().map(|it| it.self_token) else { return };
    if !method.is_write || function.sig.constness.is_some() {
        return;
    }

    let (names, bindings) = name_parameters(function);
    let Some(cx) = names.get(context.position) else { return };
    let [turn, result] = ["turn", "result"].map(|it| Ident::new(it, Span::mixed_site()));

    let ident = &method.ident;
    let mut call = quote!(Self::#ident(#state, #(#names),*));
    if method.is_async {
        call = quote!(::std::boxed::Box::pin(#call).await);
    }
    let has_failed = if method.output.error.is_some() {
        quote!(#result.is_err())
    } else if ident == "alarm" {
        quote!(pogo::entity::expansion::IntoExit::is_failure(&#result))
    } else {
        quote!(false)
    };
    let (begin, end) = if context.is_mutable {
        (quote!(begin_mut), quote!(end_mut(#state, #cx, #has_failed)))
    } else {
        (quote!(begin), quote!(end(#state, #has_failed)))
    };

    let first = parse_quote! {
        #[allow(clippy::used_underscore_binding, clippy::let_unit_value, clippy::unit_arg)]
        if let ::core::option::Option::Some(#turn) =
            pogo::entity::expansion::TestTurn::<Self>::#begin(#state, #cx)
        {
            let #result = #call;
            #turn.#end;
            return #result;
        }
    };
    // The user's items were at the start of the body.
    function.attrs.push(parse_quote!(#[allow(clippy::items_after_statements)]));
    function.block.stmts.splice(..0, [first].into_iter().chain(bindings));
}

/// Replaces each pattern that is not a plain name. Returns all names, and the statements that bind those patterns.
fn name_parameters(function: &mut ImplItemFn) -> (Vec<Ident>, Vec<Stmt>) {
    let mut names = Vec::new();
    let mut bindings = Vec::new();

    for input in &mut function.sig.inputs {
        let FnArg::Typed(parameter) = input else { continue };
        if let Pat::Ident(plain) = &*parameter.pat
            && plain.by_ref.is_none()
            && plain.subpat.is_none()
        {
            names.push(plain.ident.clone());
            continue;
        }

        let name = Ident::new(&format!("argument_{}", names.len()), Span::mixed_site());
        let pattern = mem::replace(&mut *parameter.pat, parse_quote!(#name));
        bindings.push(
            parse_quote!(#[allow(clippy::pedantic, clippy::let_unit_value)] let #pattern = #name;),
        );
        names.push(name);
    }
    (names, bindings)
}
