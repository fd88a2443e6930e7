//! The signature of a method that handles requests or the alarm.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote};
use syn::{
    Error, FnArg, GenericParam, Ident, Pat, PatType, Receiver, ReceiverKind, ReturnType, Signature,
    Type, parse_quote,
};

use crate::types::{arguments_of, is_borrowed_or_opaque, is_named, ungrouped};

const IF_NO_HANDLER: &str = "If this is only a helper method, move it to another `impl` block";

pub(crate) struct Method {
    pub(crate) ident: Ident,
    pub(crate) is_write: bool,
    pub(crate) is_async: bool,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) context: Option<ContextParameter>,
    pub(crate) output: Output,
}

pub(crate) struct ContextParameter {
    /// The number of arguments before it.
    pub(crate) position: usize,
    pub(crate) name: Option<Ident>,
    pub(crate) is_mutable: bool,
}

/// A value that the caller supplies.
pub(crate) struct Argument {
    pub(crate) name: Ident,
    pub(crate) declared: Type,
    /// The type that is sent. It differs from `declared` if the method borrows the value.
    pub(crate) owned: Type,
    pub(crate) passing: Passing,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Passing {
    Value,
    Reference,
    /// A `&str` or a `&[T]`.
    Slice,
}

pub(crate) struct Output {
    pub(crate) reply: TokenStream,
    /// `None` if the method returns no `Result`.
    pub(crate) error: Option<TokenStream>,
}

impl Method {
    pub(crate) fn parse(signature: &Signature, receiver: &Receiver) -> syn::Result<Self> {
        let ReceiverKind::Reference(_, _, mutability) = &receiver.kind else {
            return Err(mistake(
                receiver,
                "use `&self` to read the entity, or `&mut self` to change it",
            ));
        };
        if signature.generics.params.iter().any(|it| !matches!(it, GenericParam::Lifetime(_))) {
            return Err(mistake(&signature.generics, "a method of an entity cannot be generic"));
        }
        let mut method = Self {
            ident: signature.ident.clone(),
            is_write: mutability.is_some(),
            is_async: signature.asyncness.is_some(),
            arguments: Vec::new(),
            context: None,
            output: Output::parse(&signature.output)?,
        };
        for input in &signature.inputs {
            if let FnArg::Typed(parameter) = input {
                method.add_parameter(parameter)?;
            }
        }
        Ok(method)
    }

    fn add_parameter(&mut self, parameter: &PatType) -> syn::Result<()> {
        let position = self.arguments.len();
        let name = if let Pat::Ident(it) = &*parameter.pat { Some(it.ident.clone()) } else { None };
        let declared = ungrouped(&parameter.ty);
        let reference = if let Type::Reference(it) = declared { Some(it) } else { None };
        let is_mutable = reference.is_some_and(|it| it.mutability.is_some());
        if arguments_of(reference.map_or(declared, |it| &it.elem), "Context").is_empty() {
            let mut name = name.unwrap_or_else(|| format_ident!("argument_{position}"));
            // Lints must not treat the generated uses of this name as the user's.
            name.set_span(Span::call_site());
            self.arguments.push(Argument::parse(name, declared)?);
        } else if reference.is_none() {
            let message = "write `&mut Context<Self>`, or `&Context<Self>` in a read";
            return Err(Error::new_spanned(declared, message));
        } else if is_mutable && !self.is_write {
            let message = "a read cannot change the context: take `&Context<Self>`, or `&mut self`";
            return Err(mistake(declared, message));
        } else {
            self.context = Some(ContextParameter { position, name, is_mutable });
        }
        Ok(())
    }

    /// Returns the number of arguments that every request has. The first one always counts, because it is sent bare.
    pub(crate) fn required_arguments(&self) -> usize {
        let is_optional = |it: &&Argument| is_named(&it.declared, "Option");
        let optional = self.arguments.iter().skip(1).rev().take_while(is_optional).count();
        self.arguments.len() - optional
    }
}

impl Argument {
    fn parse(name: Ident, declared: &Type) -> syn::Result<Self> {
        let (owned, passing) = if let Type::Reference(reference) = declared
            && reference.mutability.is_none()
        {
            let target = ungrouped(&reference.elem);
            if let Type::Slice(slice) = target {
                let element = &slice.elem;
                (parse_quote!(::std::vec::Vec<#element>), Passing::Slice)
            } else if is_named(target, "str") {
                (parse_quote!(::std::string::String), Passing::Slice)
            } else {
                (target.clone(), Passing::Reference)
            }
        } else {
            (declared.clone(), Passing::Value)
        };
        if is_borrowed_or_opaque(owned.to_token_stream()) {
            let message =
                "an argument is sent as JSON, so use an owned type, `&T`, `&str` or `&[T]`";
            return Err(mistake(declared, message));
        }
        // A named lifetime is not declared outside the method.
        let declared = if let Type::Reference(reference) = declared {
            let target = &reference.elem;
            parse_quote!(&#target)
        } else {
            declared.clone()
        };
        Ok(Self { name, declared, owned, passing })
    }
}

impl Output {
    fn parse(output: &ReturnType) -> syn::Result<Self> {
        let ReturnType::Type(_, ty) = output else {
            return Ok(Self { reply: quote!(()), error: None });
        };
        if is_borrowed_or_opaque(ty.to_token_stream()) {
            return Err(mistake(ty, "a reply is sent as JSON, so return an owned type"));
        }
        let arguments = [arguments_of(ty, "Result"), arguments_of(ty, "Reply")].concat();
        Ok(match arguments[..] {
            [reply, error] => Self { reply: quote!(#reply), error: Some(quote!(#error)) },
            [reply] => Self {
                reply: quote!(#reply),
                error: Some(quote!(<#ty as pogo::entity::expansion::Fallible>::Error)),
            },
            _ => Self { reply: quote!(#ty), error: None },
        })
    }
}

/// Returns an error for a signature that is valid in a method that is no handler.
fn mistake(tokens: impl ToTokens, message: &str) -> Error {
    Error::new_spanned(tokens, format!("{message}\n{IF_NO_HANDLER}"))
}
