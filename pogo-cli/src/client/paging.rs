//! `pogo children --prefix P --after ID --limit N`.

use std::{
    io::{self, Write as _},
    num::NonZeroUsize,
};

use clap::{Arg, ArgMatches, Command};
use hyper::Method;
use pogo::{ChildId, ChildInfo};
use pogo_core::shell::ShellWord;

use super::{api::Client, outcome::ClientError};
use crate::text::{exact_name, printable_name, segment};

/// The part of a listing to print. The variants of the public `ClientCommand` cannot gain fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Paging {
    prefix: Option<String>,
    after: Option<ChildId>,
    limit: Option<NonZeroUsize>,
}

/// The children that a [`Paging`] selects.
pub(super) struct Page {
    pub(super) children: Vec<ChildInfo>,
    is_cut: bool,
}

impl Paging {
    /// Adds the options to `pogo children`.
    pub(crate) fn augment(pogo: Command) -> Command {
        let option =
            |name: &'static str, value: &'static str| Arg::new(name).long(name).value_name(value);
        let prefix =
            option("prefix", "PREFIX").help("List only children whose ids begin with this text");
        let after = option("after", "ID")
            .help("List only children whose ids sort after this one")
            .value_parser(|text: &str| ChildId::new(exact_name(text)));
        let limit = option("limit", "N")
            .help("List at most N children, and say on stderr if there are more")
            .value_parser(|text: &str| {
                text.parse::<NonZeroUsize>().or(Err("expected a number of at least 1"))
            });
        pogo.mut_subcommand("children", |it| it.args([prefix, after, limit]))
    }

    /// Reads the options that [`Self::augment`] has added.
    pub(crate) fn of(pogo: &ArgMatches) -> Self {
        let Some(("children", given)) = pogo.subcommand() else { return Self::default() };
        Self {
            prefix: given.get_one::<String>("prefix").map(|it| exact_name(it)),
            after: given.get_one("after").cloned(),
            limit: given.get_one("limit").copied(),
        }
    }

    pub(super) fn is_everything(&self) -> bool {
        *self == Self::default()
    }

    /// Fetches the selected children among those that match `query`.
    ///
    /// Agents up to 0.4.0 refuse or ignore the parameters, so this function applies them too.
    pub(super) async fn fetch(&self, client: &Client, query: &str) -> Result<Page, ClientError> {
        let list = async |parameters: &str| {
            let path = format!("/v1/children{query}{parameters}");
            client.agent.request::<Vec<ChildInfo>>(Method::GET, &path, None).await
        };
        let mut children = match list(&self.parameters()).await {
            Err(ClientError::Refused { code, .. })
                if code == "bad_query" && !self.is_everything() =>
            {
                list("").await?
            }
            result => result?,
        };
        let prefix = self.prefix.as_deref().unwrap_or_default();
        children
            .retain(|it| it.id.as_str().starts_with(prefix) && Some(&it.id) > self.after.as_ref());
        let limit = self.limit.map_or(usize::MAX, NonZeroUsize::get);
        let is_cut = children.len() > limit;
        children.truncate(limit);
        Ok(Page { children, is_cut })
    }

    fn parameters(&self) -> String {
        let prefix = self.prefix.as_ref().map(|it| format!("&prefix={}", segment(it)));
        let after = self.after.as_ref().map(|it| format!("&after={}", segment(it.as_str())));
        // One more child shows whether the list continues.
        let limit = self.limit.map(|it| format!("&limit={}", it.saturating_add(1)));
        [prefix, after, limit].into_iter().flatten().collect()
    }
}

impl Page {
    /// Prints how to continue, if the limit has left out children.
    pub(super) fn report_cut(&self) {
        let Some(last) = self.children.last().filter(|_| self.is_cut) else { return };
        let count = self.children.len();
        let id = printable_name(last.id.as_str());
        drop(writeln!(
            io::stderr(),
            "pogo: more children follow these {count}: continue with --after={}",
            ShellWord(&id)
        ));
    }
}
