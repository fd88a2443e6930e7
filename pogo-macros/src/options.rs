//! The options of the attribute.

use proc_macro2::{Span, TokenStream};
use syn::{
    Error, LitStr, Token, Type, bracketed,
    meta::ParseNestedMeta,
    parse::{ParseStream, Parser},
    punctuated::Punctuated,
};

const KNOWN: &str = "`kind = \"name\"`, `shared = Type`, `removed = [\"field\"]`, `available`, `no_repeat` and `sharded`";

#[derive(Default)]
pub(crate) struct Options {
    /// Empty after an error.
    pub(crate) kind: String,
    pub(crate) shared: Option<Type>,
    pub(crate) removed_fields: Vec<LitStr>,
    pub(crate) is_available: bool,
    pub(crate) forbids_repetition: bool,
    pub(crate) is_sharded: bool,
}

impl Options {
    pub(crate) fn parse(tokens: TokenStream, errors: &mut Vec<Error>) -> Self {
        let mut options = Self::default();
        if let Err(error) = syn::meta::parser(|it| options.add(&it)).parse2(tokens) {
            errors.push(Error::new(error.span(), format!("{error}: the options are {KNOWN}")));
        } else if options.kind.is_empty() {
            let message = "add `kind = \"name\"`, under which these entities are stored";
            errors.push(Error::new(Span::call_site(), message));
        }
        options
    }

    fn add(&mut self, option: &ParseNestedMeta<'_>) -> syn::Result<()> {
        match option.path.get_ident().map(ToString::to_string).as_deref() {
            Some("kind") => self.kind = option.value()?.parse::<LitStr>()?.value(),
            Some("shared") => self.shared = Some(option.value()?.parse()?),
            Some("removed") => self.removed_fields = parse_names(option.value()?)?,
            Some("available") => self.is_available = true,
            Some("sharded") => self.is_sharded = true,
            Some("no_repeat") => self.forbids_repetition = true,
            _ => return Err(Error::new_spanned(&option.path, "unknown option")),
        }
        Ok(())
    }
}

fn parse_names(input: ParseStream<'_>) -> syn::Result<Vec<LitStr>> {
    let list;
    bracketed!(list in input);
    Ok(Punctuated::<LitStr, Token![,]>::parse_terminated(&list)?.into_iter().collect())
}
