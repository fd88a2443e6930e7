//! Generates the implementation of `Entity`, and the typed reference.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Ident, ImplItemConst, Type, Visibility, spanned::Spanned};

use crate::{
    definition::{Definition, Effect, Handler, Listed},
    method::{Argument, Method, Output, Passing},
    types::without_self,
};

pub(crate) fn entity(definition: &Definition) -> TokenStream {
    let block = &definition.block;
    let reference = format_ident!("{}Ref", definition.name);
    let implementation = implementation(definition);
    let constructors = constructors(definition, &reference);
    let reference = typed_reference(definition, &reference);
    quote! {
        // The receiver tells a read from a write, and the arguments are those that callers send.
        #[allow(clippy::needless_pass_by_value, clippy::trivially_copy_pass_by_ref, clippy::unused_self)]
        #block
        #implementation
        #constructors
        #reference
    }
}

fn implementation(definition: &Definition) -> TokenStream {
    let Definition { options, block, .. } = definition;
    let entity = &block.self_ty;
    let kind = &options.kind;
    let consistency = if options.is_available { quote!(Available) } else { quote!(Linearizable) };
    let is_repeatable = !options.forbids_repetition;
    let is_sharded = options.is_sharded;
    let removed = &options.removed_fields;
    let shared = options.shared.as_ref().map_or_else(|| quote!(()), |it| quote!(#it));
    let settings = definition.settings.iter().map(|ImplItemConst { attrs, ident, ty, .. }| {
        let conditions = attrs.iter().filter(|it| it.path().is_ident("cfg"));
        quote!(#(#conditions)* const #ident: #ty = Self::#ident;)
    });
    let handlers = definition.handlers.iter().map(|it| table_entry(it, entity));
    let effects = definition.effects.iter().map(|Effect { listed, takes_context }| {
        let Listed { ident, wire_name, conditions, is_unordered } = listed;
        let add = if *takes_context { quote!(effect_with_context) } else { quote!(effect) };
        let order = is_unordered.then(|| quote!(.unordered(#wire_name)));
        quote!(#(#conditions)* let on = on.#add(#wire_name, Self::#ident) #order;)
    });
    let alarms = definition.alarms.iter().map(|(listed, method)| alarm(listed, method));
    let configures = definition.configures.iter().map(|Listed { conditions, .. }| {
        quote! {
            #(#conditions)*
            fn configure(spec: pogo::entity::expansion::ChildSpec) -> pogo::entity::expansion::ChildSpec {
                Self::configure(spec)
            }
        }
    });
    let public = definition
        .handlers
        .iter()
        .filter(|it| !matches!(it.visibility, Visibility::Inherited))
        .map(public_method);
    // `Self::item` means the user's item, because inherent items take precedence over those of a trait. If a `cfg`
    // attribute removes that item, it must also remove the generated one, which would otherwise call itself.
    quote! {
        #[automatically_derived]
        impl pogo::entity::Entity for #entity {
            const KIND: &'static str = #kind;
            const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::#consistency;
            const REPEATABLE: bool = #is_repeatable;
            const SHARDED: bool = #is_sharded;
            const REMOVED_FIELDS: &'static [&'static str] = &[#(#removed),*];
            const PUBLIC_METHODS: &'static [pogo::entity::untyped::PublicMethod] = &[#(#public),*];
            #(#settings)*
            type Shared = #shared;

            fn handlers(on: pogo::entity::Handlers<Self>) -> pogo::entity::Handlers<Self> {
                #(#handlers)*
                #(#effects)*
                on
            }

            #(#alarms)*
            #(#configures)*
        }
    }
}

/// Returns an element of `PUBLIC_METHODS`.
fn public_method(Handler { listed, method, .. }: &Handler) -> TokenStream {
    let Listed { wire_name, conditions, .. } = listed;
    let Output { reply, error } = &method.output;
    let error = error.clone().unwrap_or_else(|| quote!(pogo::entity::Never));

    let signature = match &method.arguments[..] {
        [last] | [_, last] if method.is_write => {
            let last = &last.owned;
            quote!(::core::option::Option::Some(|| {
                use pogo::entity::untyped::PlainArgument as _;
                pogo::entity::untyped::Signature::new::<#last, #reply, #error>(
                    pogo::entity::untyped::LastArgument::<#last>::second(),
                    pogo::entity::untyped::LastArgument::<#last>::HAS_DELIVERY,
                )
            }))
        }
        _ => quote!(::core::option::Option::None),
    };
    quote!(#(#conditions)* pogo::entity::untyped::PublicMethod { name: #wire_name, signature: #signature })
}

/// Returns a statement that adds a method to the table `on`.
fn table_entry(Handler { listed, method, .. }: &Handler, entity: &Type) -> TokenStream {
    let Listed { ident, wire_name, conditions, .. } = listed;
    let is_write = method.is_write;
    let required = method.required_arguments();
    let total = method.arguments.len();
    let call = invocation(method);
    let reply = &method.output.reply;
    let respond = match &method.output.error {
        Some(error) => quote!(pogo::entity::expansion::respond::<#reply, #error>(result)),
        None => respond_with_value(reply, entity),
    };
    // The compiler reports a future that is not `Send` here.
    let code = quote_spanned!(at(ident)=> ::std::boxed::Box::pin(async move {
        let result = #call;
        #respond
    }));
    quote! {
        #(#conditions)*
        let on = on.method(
            Self::#ident,
            #wire_name,
            #is_write,
            pogo::entity::expansion::Parameters { required: #required, total: #total },
            |state, mut arguments, cx| #code,
        );
    }
}

/// An alias of `Result` would count as a reply, so that the changes of a failed method would be stored.
fn respond_with_value(reply: &TokenStream, entity: &Type) -> TokenStream {
    let message =
        "write this type as `Result<T, E>`, so that an error discards the method's changes";
    let is_result =
        without_self(quote!(pogo::entity::expansion::Returned::<#reply>::IS_RESULT), entity);
    let assertion = quote_spanned!(at(reply)=> ::core::assert!(!#is_result, #message));
    quote! {
        use pogo::entity::expansion::PlainValue as _;
        const _: () = #assertion;
        pogo::entity::expansion::respond::<#reply, pogo::entity::Never>(::core::result::Result::Ok(result))
    }
}

/// Returns the call of a method, in a scope that has `state`, `arguments` and `cx`.
fn invocation(method: &Method) -> TokenStream {
    let decode = |Argument { owned, passing, .. }: &Argument| {
        let borrow = (*passing != Passing::Value).then(|| quote!(&));
        quote!(#borrow arguments.decode::<#owned>()?)
    };
    let mut values: Vec<_> = method.arguments.iter().map(decode).collect();
    if let Some(context) = &method.context {
        values.insert(context.position, quote!(cx));
    }
    let ident = &method.ident;
    let wait = method.is_async.then(|| quote!(.await));
    quote!(Self::#ident(state, #(#values),*) #wait)
}

fn alarm(Listed { conditions, .. }: &Listed, method: &Method) -> TokenStream {
    let call = invocation(method);
    let reply = &method.output.reply;
    let exit = quote_spanned!(at(reply)=> pogo::entity::expansion::IntoExit::into_exit(result));
    quote! {
        #(#conditions)*
        async fn alarm(&mut self, cx: &mut pogo::entity::Context<Self>) -> pogo::entity::expansion::Exit {
            let state = self;
            let result = #call;
            #exit
        }
    }
}

fn constructors(definition: &Definition, reference: &Ident) -> TokenStream {
    let entity = &definition.block.self_ty;
    let visibility = reference_visibility(definition);
    let (parameter, shared) = match &definition.options.shared {
        Some(ty) => (quote!(shared: #ty), quote!(shared)),
        None => (quote!(), quote!(())),
    };
    quote! {
        #[allow(dead_code, unreachable_pub, private_interfaces)]
        impl #entity {
            /// Returns the value to pass to `Builder::kind` on each member that runs these entities.
            pub fn kind(#parameter) -> pogo::entity::EntityKind<Self> {
                pogo::entity::expansion::kind(#shared)
            }

            /// Returns a reference to the entity with this name. This creates nothing and involves no I/O.
            ///
            /// # Errors
            /// Returns an error if the name is empty, is too long or has a control character.
            #visibility fn named<B>(
                member: &pogo::entity::expansion::Supervisor<B>,
                name: impl ::core::fmt::Display,
            ) -> ::core::result::Result<#reference, pogo::entity::expansion::StartChildError> {
                pogo::entity::expansion::named(member, name).map(#reference)
            }
        }
    }
}

fn typed_reference(definition: &Definition, reference: &Ident) -> TokenStream {
    let entity = &*definition.block.self_ty;
    let visibility = reference_visibility(definition);
    let name = &definition.name;
    let summary =
        format!("A reference to one `{name}`, from `{name}::named`. It is cheap to clone.");
    let requests = definition.handlers.iter().map(|it| request(it, entity));
    let id = definition.handlers.iter().all(|it| it.method.ident != "id").then(|| {
        quote! {
            /// Returns the id of the entity's child, for example to pause or terminate it.
            pub fn id(&self) -> &pogo::entity::expansion::ChildId {
                self.0.id()
            }
        }
    });
    quote! {
        #[doc = #summary]
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        #[allow(dead_code, unreachable_pub, unnameable_types)]
        #visibility struct #reference(pogo::entity::EntityRef<#entity>);

        #[allow(dead_code, unreachable_pub, private_interfaces, clippy::pedantic)]
        impl #reference {
            #(#requests)*
            #id
        }

        #[automatically_derived]
        impl ::core::convert::From<&pogo::entity::EntityRef<#entity>> for #reference {
            fn from(entity: &pogo::entity::EntityRef<#entity>) -> Self {
                Self(::core::clone::Clone::clone(entity))
            }
        }
    }
}

/// Returns the method of the typed reference that builds a request.
fn request(handler: &Handler, entity: &Type) -> TokenStream {
    let Handler { listed: Listed { ident, wire_name, conditions, .. }, method, visibility, .. } =
        handler;
    let documentation = match &handler.documentation[..] {
        [] => {
            quote!(#[doc = ::core::concat!("Calls the entity's method `", ::core::stringify!(#ident), "`.")])
        }
        attributes => quote!(#(#attributes)*),
    };
    let parameters =
        method.arguments.iter().map(|Argument { name, declared, .. }| quote!(#name: #declared));
    let encodings = method.arguments.iter().map(|Argument { name, owned, passing, .. }| {
        let value = match passing {
            Passing::Value => quote!(&#name),
            Passing::Reference => quote!(#name),
            Passing::Slice => quote!(&::std::borrow::ToOwned::to_owned(#name)),
        };
        quote!(.encode::<#owned>(#value))
    });
    let required = method.required_arguments();
    let (call, finish) = if method.is_write {
        (quote!(WriteCall), quote!(write))
    } else {
        (quote!(ReadCall), quote!(read))
    };
    let Output { reply, error } = &method.output;
    let error = error.clone().unwrap_or_else(|| quote!(pogo::entity::Never));
    let function = quote! {
        #visibility fn #ident(&self, #(#parameters),*) -> pogo::entity::#call<#entity, #reply, #error> {
            pogo::entity::expansion::NewRequest::new(#wire_name, #required) #(#encodings)* .#finish(&self.0)
        }
    };
    let function = without_self(function, entity);
    quote!(#(#conditions)* #documentation #function)
}

/// Returns the widest visibility of a handler. The macro cannot see that of the entity's type.
fn reference_visibility(definition: &Definition) -> &Visibility {
    let rank = |visibility: &&Visibility| match visibility {
        Visibility::Public(_) => 4,
        Visibility::Restricted(it) if it.path.is_ident("crate") => 3,
        Visibility::Restricted(it) if !it.path.is_ident("self") => 2,
        Visibility::Restricted(_) | Visibility::Inherited => 1,
    };
    let widest = definition.handlers.iter().map(|it| &it.visibility).max_by_key(rank);
    widest.unwrap_or(&Visibility::Inherited)
}

/// Returns a span that errors show as the user's `tokens`, and that lints recognize as generated code.
fn at(tokens: &impl Spanned) -> Span {
    Span::call_site().located_at(tokens.span())
}
