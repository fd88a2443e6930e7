//! Sorts the items of the `impl` block by their role.

use std::{collections::BTreeSet, mem};

use syn::{
    Attribute, Error, FnArg, Ident, ImplItem, ImplItemConst, ImplItemFn, ItemImpl, LitStr,
    Visibility, ext::IdentExt,
};

use crate::{
    method::Method,
    options::Options,
    references, test_turn,
    types::{is_named, last_segment},
};

/// The constants of the trait `Entity` that the block may define.
const SETTINGS: &[&str] = &[
    "ALARM_TIMEOUT",
    "EFFECT_CONCURRENCY",
    "EFFECT_TIMEOUT",
    "HANDLER_TIMEOUT",
    "IDLE_TIMEOUT",
    "KEY_LIFETIME",
    "MAX_KEYS",
    "ON_MISSING_STATE",
];
/// The constants that follow from the attribute's options.
const OPTIONS: &[&str] = &["KIND", "CONSISTENCY", "REMOVED_FIELDS", "REPEATABLE"];
/// The functions that the attribute adds to the entity's type.
const GENERATED: &[&str] = &["kind", "named"];

pub(crate) struct Definition {
    pub(crate) options: Options,
    /// The user's block, without the `handler` attributes.
    pub(crate) block: ItemImpl,
    /// The name of the entity's type.
    pub(crate) name: Ident,
    pub(crate) handlers: Vec<Handler>,
    pub(crate) effects: Vec<Effect>,
    /// The definitions of `alarm` and of `configure`. Their `cfg` attributes leave at most one of each.
    pub(crate) alarms: Vec<(Listed, Method)>,
    pub(crate) configures: Vec<Listed>,
    pub(crate) settings: Vec<ImplItemConst>,
}

/// A function of the block that the generated code calls.
pub(crate) struct Listed {
    pub(crate) ident: Ident,
    /// The name in requests and in the outbox.
    pub(crate) wire_name: String,
    /// Its `cfg` attributes.
    pub(crate) conditions: Vec<Attribute>,
    /// Whether it is an effect that does not wait for earlier ones.
    pub(crate) is_unordered: bool,
}

pub(crate) struct Effect {
    pub(crate) listed: Listed,
    /// Whether it takes an `EffectContext` instead of an `EffectId`.
    pub(crate) takes_context: bool,
}

pub(crate) struct Handler {
    pub(crate) listed: Listed,
    pub(crate) method: Method,
    pub(crate) visibility: Visibility,
    pub(crate) documentation: Vec<Attribute>,
}

impl Definition {
    /// Skips each item that has a mistake. Returns `None` if the block as a whole is unusable.
    pub(crate) fn parse(
        options: Options,
        mut block: ItemImpl,
        errors: &mut Vec<Error>,
    ) -> Option<Self> {
        let name = entity_name(&block).map_err(|it| errors.push(it)).ok()?;
        let mut items = mem::take(&mut block.items);
        let mut definition = Self {
            options,
            block,
            name,
            handlers: Vec::new(),
            effects: Vec::new(),
            alarms: Vec::new(),
            configures: Vec::new(),
            settings: Vec::new(),
        };
        for item in &mut items {
            if let ImplItem::Fn(function) = item {
                errors.extend(definition.add_function(function).err());
            } else if let ImplItem::Const(constant) = item {
                errors.extend(definition.add_constant(constant).err());
            }
        }
        definition.block.items = items;
        errors.extend(definition.check_wire_names().err());
        if errors.is_empty() {
            errors.extend(references::check(&definition));
        }
        if errors.is_empty() {
            definition.wrap_methods();
        }
        Some(definition)
    }

    fn wrap_methods(&mut self) {
        for item in &mut self.block.items {
            if let ImplItem::Fn(function) = item
                && let Some(receiver) = function.sig.receiver()
                && let Ok(method) = Method::parse(&function.sig, receiver)
            {
                test_turn::wrap(function, &method);
            }
        }
    }

    fn add_constant(&mut self, constant: &ImplItemConst) -> syn::Result<()> {
        if SETTINGS.iter().any(|it| constant.ident == it) {
            self.settings.push(constant.clone());
        } else if OPTIONS.iter().any(|it| constant.ident == it) {
            let message =
                "set this in the attribute, with `kind`, `available`, `removed` or `no_repeat`";
            return Err(Error::new_spanned(&constant.ident, message));
        }
        Ok(())
    }

    fn add_function(&mut self, function: &mut ImplItemFn) -> syn::Result<()> {
        let listed = Listed::parse(function)?;
        let signature = &function.sig;
        if GENERATED.iter().any(|it| signature.ident == it) {
            let message =
                format!("the attribute defines `{}`: choose another name", signature.ident);
            return Err(Error::new_spanned(&signature.ident, message));
        }
        let Some(receiver) = signature.receiver() else {
            return self.add_associated_function(function, listed);
        };
        if listed.is_unordered {
            return Err(Error::new_spanned(&signature.ident, "only an effect can be `unordered`"));
        }

        let method = Method::parse(signature, receiver)?;
        if signature.ident != "alarm" {
            let visibility = function.vis.clone();
            let documentation = attributes(function, "doc");
            self.handlers.push(Handler { listed, method, visibility, documentation });
        } else if let Some(argument) = method.arguments.first() {
            let message = "`alarm` handles the entity's alarm, and can take only the context";
            return Err(Error::new_spanned(&argument.owned, message));
        } else {
            self.alarms.push((listed, method));
        }
        Ok(())
    }

    fn add_associated_function(
        &mut self,
        function: &ImplItemFn,
        listed: Listed,
    ) -> syn::Result<()> {
        let signature = &function.sig;
        if signature.ident == "alarm" {
            return Err(Error::new_spanned(
                &signature.ident,
                "the alarm handler needs `&mut self`",
            ));
        }
        if signature.ident == "configure" {
            self.configures.push(listed);
            return Ok(());
        }
        let has_type = |it: &FnArg, name| matches!(it, FnArg::Typed(it) if is_named(&it.ty, name));
        let takes_context = signature.inputs.last().is_some_and(|it| has_type(it, "EffectContext"));
        let is_id = |it: &FnArg| has_type(it, "EffectId") || has_type(it, "EffectContext");
        if !signature.inputs.iter().any(is_id) {
            return Ok(());
        }
        let ends_with_id = signature.inputs.last().is_some_and(is_id);
        if signature.asyncness.is_none() || signature.inputs.len() != 3 || !ends_with_id {
            let message = "an effect is an `async fn` with three parameters: `&Shared`, one argument, and `EffectId` or `EffectContext`\n\
                Use `&()` if the entity has no shared value, and a tuple for several arguments";
            return Err(Error::new_spanned(&signature.ident, message));
        }
        self.effects.push(Effect { listed, takes_context });
        Ok(())
    }

    fn check_wire_names(&self) -> syn::Result<()> {
        let mut names = BTreeSet::new();
        let effects = self.effects.iter().map(|it| &it.listed);
        let all = self.handlers.iter().map(|it| &it.listed).chain(effects);
        match all.filter(|it| it.conditions.is_empty()).find(|it| !names.insert(&it.wire_name)) {
            Some(Listed { ident, wire_name, .. }) => {
                Err(Error::new_spanned(ident, format!("two handlers have the name {wire_name:?}")))
            }
            None => Ok(()),
        }
    }
}

impl Listed {
    /// Removes the function's `handler` attribute, which the compiler does not know.
    fn parse(function: &mut ImplItemFn) -> syn::Result<Self> {
        let settings = attributes(function, "handler");
        function.attrs.retain(|it| !it.path().is_ident("handler"));
        let ident = function.sig.ident.clone();
        let mut wire_name = ident.unraw().to_string();
        let mut is_unordered = false;
        for attribute in settings {
            attribute.parse_nested_meta(|option| {
                if option.path.is_ident("name") {
                    wire_name = option.value()?.parse::<LitStr>()?.value();
                } else if option.path.is_ident("unordered") {
                    is_unordered = true;
                } else {
                    return Err(option
                        .error("the options are `name = \"…\"`, and `unordered` for an effect"));
                }
                Ok(())
            })?;
        }
        Ok(Self { ident, wire_name, conditions: attributes(function, "cfg"), is_unordered })
    }
}

fn attributes(function: &ImplItemFn, name: &str) -> Vec<Attribute> {
    function.attrs.iter().filter(|it| it.path().is_ident(name)).cloned().collect()
}

fn entity_name(block: &ItemImpl) -> syn::Result<Ident> {
    if let Some((path, _)) = &block.trait_ {
        let message = "the attribute implements `Entity`, so put it on a plain `impl Type` block";
        return Err(Error::new_spanned(path, message));
    }
    if !block.generics.params.is_empty() {
        let message = "an entity cannot be generic, because each type needs its own kind";
        return Err(Error::new_spanned(&block.generics, message));
    }
    last_segment(&block.self_ty)
        .map(|it| it.ident.clone())
        .ok_or_else(|| Error::new_spanned(&block.self_ty, "an entity must be a struct or an enum"))
}
