//! Finds an effect or a result handler that a method names, and that is not in the block.
//!
//! Such a function is missing from the entity's table, so every request that reaches it would fail.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Error, Expr, Ident, ImplItem, Path, Token, parse::Parser, punctuated::Punctuated};

use crate::definition::Definition;

pub(crate) fn check(definition: &Definition) -> Vec<Error> {
    let alarms = definition.alarms.iter().map(|(_, method)| method);
    let methods = definition.handlers.iter().map(|it| &it.method).chain(alarms);
    let contexts = methods.filter_map(|it| it.context.as_ref()?.name.as_ref()).collect();
    let mut search = Search { definition, contexts, errors: Vec::new() };
    for item in &definition.block.items {
        if let ImplItem::Fn(function) = item {
            search.visit(function.block.to_token_stream());
        }
    }
    search.errors
}

struct Search<'a> {
    definition: &'a Definition,
    /// The names that the methods use for their context.
    contexts: Vec<&'a Ident>,
    errors: Vec<Error>,
}

impl Search<'_> {
    /// Works on tokens, so that it also sees the calls inside macros.
    fn visit(&mut self, tokens: TokenStream) {
        let tokens: Vec<_> = tokens.into_iter().collect();
        for window in tokens.windows(4) {
            if let [receiver, TokenTree::Punct(dot), TokenTree::Ident(name), TokenTree::Group(list)] =
                window
                && dot.as_char() == '.'
                && let Some(function) = first_of_two_arguments(list.stream())
            {
                self.check_call(receiver, name, &function);
            }
        }
        for token in tokens {
            if let TokenTree::Group(group) = token {
                self.visit(group.stream());
            }
        }
    }

    fn check_call(&mut self, receiver: &TokenTree, method: &Ident, function: &Path) {
        let Definition { name, handlers, effects, .. } = self.definition;
        let segments: Vec<_> = function.segments.iter().map(|it| &it.ident).collect();
        let own = match segments[..] {
            [owner, own] if owner == "Self" || owner == name => Some(own),
            _ => None,
        };
        let is_context = matches!(receiver, TokenTree::Ident(it) if self.contexts.contains(&it));
        let is_effect = effects.iter().any(|it| Some(&it.listed.ident) == own);
        let is_handler = handlers.iter().any(|it| Some(&it.method.ident) == own);
        let message = if method == "effect" && is_context && !is_effect {
            "an effect must be a function in this block, and is named as `Self::function`\n\
             For example: `async fn charge(bank: &Bank, cents: u64, id: EffectId) -> Result<bool, Error>`"
        } else if method == "then" && own.is_some() && !is_handler {
            "a result handler must be a method in this block"
        } else {
            return;
        };
        self.errors.push(Error::new_spanned(function, message));
    }
}

/// Returns the first argument of a call, if it is a path and exactly one more follows.
fn first_of_two_arguments(list: TokenStream) -> Option<Path> {
    let arguments = Punctuated::<Expr, Token![,]>::parse_terminated.parse2(list).ok()?;
    match arguments.first() {
        Some(Expr::Path(first)) if arguments.len() == 2 => Some(first.path.clone()),
        _ => None,
    }
}
