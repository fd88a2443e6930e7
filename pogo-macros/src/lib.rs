//! The attribute that defines an entity. Use it as `pogo::entity`, which has its documentation.
//!
//! `definition` and `method` parse the `impl` block, and `references` checks the functions that its methods name. `expand`
//! and `test_turn` generate the code, which only calls `pogo-entity`.

mod definition;
mod expand;
mod method;
mod options;
mod references;
mod test_turn;
mod types;

use proc_macro::TokenStream;
use proc_macro2::Span;
use quote::quote;
use syn::{Error, Item};

use self::{definition::Definition, options::Options};

/// The generated code refers to the crate by the name `pogo`. If you have renamed it, add `use other_name as pogo;`.
#[proc_macro_attribute]
pub fn entity(options: TokenStream, item: TokenStream) -> TokenStream {
    expand(options.into(), item.into()).into()
}

/// Generates as much as possible despite mistakes, so that each of them causes only one error.
fn expand(
    options: proc_macro2::TokenStream,
    item: proc_macro2::TokenStream,
) -> proc_macro2::TokenStream {
    let mut errors = Vec::new();
    let code = match syn::parse2(item.clone()) {
        Ok(Item::Impl(block)) => {
            let options = Options::parse(options, &mut errors);
            Definition::parse(options, block, &mut errors).map_or(item, |it| expand::entity(&it))
        }
        Ok(_) => {
            let message = "put this attribute on the `impl` block that has the entity's methods";
            errors.push(Error::new(Span::call_site(), message));
            item
        }
        // The compiler reports the syntax error.
        Err(_) => item,
    };
    let errors = errors.iter().map(Error::to_compile_error);
    quote!(#(#errors)* #code)
}
