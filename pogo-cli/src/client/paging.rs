//! `pogo children --prefix P --after ID --limit N`.

use std::{
    io::{self, Write as _},
    num::NonZeroUsize,
};

use clap::Args;
use hyper::Method;
use pogo::{ChildId, ChildInfo, child::Kind};
use pogo_core::shell::ShellWord;

use super::{api::Client, outcome::ClientError};
use crate::text::{exact_name, printable_name, segment};

/// How much larger each request is than the one before, while too few of its children count.
const GROWTH: usize = 8;

/// The part of a listing to print.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct Paging {
    /// List only children whose ids begin with this text
    #[arg(long, value_name = "PREFIX", value_parser = |text: &str| Ok::<_, !>(exact_name(text)))]
    prefix: Option<String>,
    /// List only children whose ids sort after this one
    #[arg(long, value_name = "ID", value_parser = |text: &str| ChildId::new(exact_name(text)))]
    after: Option<ChildId>,
    /// List at most N children, and say on stderr if there are more
    #[arg(long, value_name = "N", value_parser = limit)]
    limit: Option<NonZeroUsize>,
}

fn limit(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().or(Err("expected a number of at least 1"))
}

/// The children that a [`Paging`] selects.
pub(super) struct Page {
    pub(super) children: Vec<ChildInfo>,
    /// The limit, if the list continues after it.
    cut_at: Option<usize>,
}

impl Paging {
    pub(super) fn is_everything(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the prefix begins with the whole name of `kind`.
    pub(super) fn names_kind(&self, kind: &Kind) -> bool {
        self.prefix.as_ref().is_some_and(|prefix| prefix.starts_with(kind.as_str()))
    }

    /// Fetches the selected children among those that match `query`.
    pub(super) async fn fetch(&self, client: &Client, query: &str) -> Result<Page, ClientError> {
        self.fetch_counting(client, query, |_| true).await
    }

    /// Like [`fetch`](Self::fetch), but only some children count towards the limit.
    pub(super) async fn fetch_counting(
        &self,
        client: &Client,
        query: &str,
        is_counted: impl Fn(&ChildInfo) -> bool,
    ) -> Result<Page, ClientError> {
        let Some(limit) = self.limit.map(NonZeroUsize::get) else {
            let children = self.request(client, query, None).await?;
            return Ok(Page { children, cut_at: None });
        };

        // One more child shows whether the list continues.
        let mut size = limit.saturating_add(1);
        loop {
            let mut children = self.request(client, query, Some(size)).await?;
            let mut counted = children.iter().enumerate().filter(|(_, child)| is_counted(child));
            let end = counted.nth(limit - 1).map_or(children.len(), |(index, _)| index + 1);

            let is_cut = end < children.len();
            if is_cut || children.len() < size {
                children.truncate(end);
                return Ok(Page { children, cut_at: is_cut.then_some(limit) });
            }
            size = size.saturating_mul(GROWTH);
        }
    }

    /// Requests up to `limit` children of the range.
    async fn request(
        &self,
        client: &Client,
        query: &str,
        limit: Option<usize>,
    ) -> Result<Vec<ChildInfo>, ClientError> {
        let path = format!("/v1/children{query}{}", self.parameters(limit));
        client.agent.request(Method::GET, &path, None).await
    }

    fn parameters(&self, limit: Option<usize>) -> String {
        let prefix = self.prefix.as_ref().map(|prefix| format!("&prefix={}", segment(prefix)));
        let after = self.after.as_ref().map(|id| format!("&after={}", segment(id.as_str())));
        let limit = limit.map(|limit| format!("&limit={limit}"));
        [prefix, after, limit].into_iter().flatten().collect()
    }
}

impl Page {
    /// Prints how to continue, if the limit has left out children.
    pub(super) fn report_cut(&self) {
        let Some((last, count)) = self.children.last().zip(self.cut_at) else { return };
        let id = printable_name(last.id.as_str());
        drop(writeln!(
            io::stderr(),
            "pogo: more children follow these {count}: continue with --after={}",
            ShellWord(&id)
        ));
    }
}
