//! Client commands that use an agent's HTTP API: `pogo members`, `start`, `stop` and others.
//!
//! Commands print tables by default, and the agent's response with `--json`.

mod api;
mod app_status;
mod apply;
mod call;
mod children;
mod colour;
mod command;
mod connection;
mod control;
pub(crate) mod dashboard;
mod display;
mod drain;
mod events;
mod explain;
pub(crate) mod export;
mod folded_list;
mod groups;
mod items;
mod jobs;
pub(crate) mod kinds;
mod logs;
mod members;
mod options;
mod outcome;
mod paging;
mod printing;
mod queries;
mod readiness;
mod restore_report;
pub(crate) mod retire;
mod rollout;
mod scheduled_runs;
pub(crate) mod snapshot;
mod specs;
pub(crate) mod state;
pub(crate) mod status;
mod stored_state;
mod table;
#[cfg(feature = "top")]
mod top;
pub(crate) mod wait;

use self::{api::Client, control::Action, outcome::each};
pub(crate) use self::{
    apply::rollback::command as rollback,
    command::ClientCommand,
    connection::Connection,
    options::Target,
    outcome::{Answered, ClientError},
};

/// Runs a client command and prints its output.
pub(crate) async fn run(command: ClientCommand) -> Result<Answered, ClientError> {
    use ClientCommand as C;
    match command {
        C::Members { gone, target } => members::list(&Client::of(&target)?, gone).await,
        C::Children { local, specs: true, filter, paging, target, .. } => {
            specs::show_all(&Client::of(&target)?, &children::query(&filter, local), &paging).await
        }
        C::Children { local, specs: false, filter, paging, internal, target } => {
            children::list(&Client::of(&target)?, &filter, local, &paging, internal).await
        }
        C::Apply(args) => apply::run(&args).await,
        C::Logs { id, follow, lines, target } => {
            logs::show(&Client::of(&target)?, &id, lines, follow).await
        }
        #[cfg(feature = "top")]
        C::Top { internal, target } => top::show(&Client::of(&target)?, internal).await,
        #[cfg(not(feature = "top"))]
        C::Top { .. } => Err(ClientError::Usage(
            "this program was built without `pogo top`: build it with --features top".to_owned(),
        )),
        C::Start { start, target } => {
            children::start(&Client::of(&target)?.wait_for_startup(), &start).await
        }
        C::Replace { id, change, waiting, target } => {
            children::replace(&Client::of(&target)?, &id, &change, waiting).await
        }
        C::Stop { ids, deletion, wait, target } => {
            control::stop(&ids, &target, deletion, wait).await
        }
        C::Restart { ids, waiting, rolling, target } => {
            control::run(Action::Restart, &ids, &target, waiting.in_batches_of(rolling)).await
        }
        C::Pause { ids, wait, target } => control::pause(&ids, &target, wait).await,
        C::Resume { ids, waiting, target } => {
            control::run(Action::Resume, &ids, &target, waiting).await
        }
        C::Lookup { ids, spec, target } => {
            let client = Client::about(&ids, &target)?;
            each(&ids, async |id| specs::lookup(&client, id, spec).await).await
        }
        C::Call { id, request, within, target } => {
            call::request(&Client::of(&target)?, &id, request, within).await
        }
        C::History { id, target } => jobs::history(&Client::of(&target)?, &id).await,
        C::Trigger(args) => jobs::trigger(&args).await,
        C::Explain { id, target } => explain::run(&Client::of(&target)?, &id).await,
        C::Cordon { member, target } => members::change(&target, &member, "cordon").await,
        C::Forget { member, target } => members::change(&target, &member, "forget").await,
        C::Uncordon { member, target } => members::change(&target, &member, "uncordon").await,
        C::Drain { member, within, wait, target } => {
            drain::drain(&Client::of(&target)?, &member, within, wait).await
        }
        C::Plan { member, target } => members::plan(&Client::of(&target)?, &member).await,
        C::Events { children, target, .. } => events::show(&Client::of(&target)?, &children).await,
    }
}
