//! What `quorum=N` in a URL means for entities and singletons.

use std::num::NonZeroU32;

use pogo::entity::{Consistency, Context, Entity, EntityError, Handlers, Reply};
use pogo_runtime::internal;
use serde::{Deserialize, Serialize};

use super::*;

const CONSISTENCIES: [Consistency; 3] =
    [Consistency::Deployment, Consistency::Linearizable, Consistency::Available];

#[derive(Default, Serialize, Deserialize)]
struct Cell<const C: usize>;

type Plain = Cell<0>;
type Linearizable = Cell<1>;
type Available = Cell<2>;

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const C: usize> Cell<C> {
    async fn set(&mut self, (): (), _: &mut Context<Self>) -> Reply<()> {
        Ok(())
    }

    async fn get(&self, (): (), _: &Context<Self>) -> Reply<()> {
        Ok(())
    }
}

impl<const C: usize> Entity for Cell<C> {
    const KIND: &str = ["plain", "linearizable", "available"][C];
    const CONSISTENCY: Consistency = CONSISTENCIES[C];
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("set", Self::set).read("get", Self::get)
    }
}

/// Returns a member of the gossip cluster `name`. Members with equal URLs share an endpoint.
fn gossip(name: &str, parameters: &str) -> Builder {
    without_waiver(name, &format!("{parameters}&accept_loss=yes"))
}

fn without_waiver(name: &str, parameters: &str) -> Builder {
    let url = format!("gossip://127.0.0.1:0?name=auto&cluster={name}{parameters}");
    member(&url).kind(Plain::kind(())).kind(Available::kind(()))
}

async fn mode_of_new<const C: usize>(member: &Supervisor) -> Option<Exclusivity> {
    let cell = Cell::<C>::named(member, "a").unwrap();
    assert_eq!(cell.read(Cell::get, ()).within(WITHIN).await, Err(EntityError::Missing));
    cell.write(Cell::set, ()).within(WITHIN).await.unwrap();
    member.spec(cell.id()).await.unwrap().unwrap().exclusivity
}

#[tokio::test]
async fn url_gives_quorum_mode_to_entities_that_do_not_accept_forks() {
    let member = gossip("modes", "&quorum=1").kind(Linearizable::kind(())).start().await.unwrap();
    let quorum = Some(Exclusivity::Quorum { size: NonZeroU32::MIN });
    assert_eq!(mode_of_new::<0>(&member).await, quorum);
    assert_eq!(mode_of_new::<1>(&member).await, quorum);
    assert_eq!(mode_of_new::<2>(&member).await, None);
}

#[tokio::test]
async fn linearizable_kind_needs_a_valid_quorum() {
    for (parameters, remedy) in
        [("", "add `quorum=N`"), ("&quorum=0", "from 1 to"), ("&quorum=two", "from 1 to")]
    {
        let error = without_waiver("refused", parameters)
            .kind(Linearizable::kind(()))
            .start()
            .await
            .unwrap_err();
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

#[tokio::test]
async fn cluster_whose_entities_can_fork_says_so() {
    for (name, parameters, can_fork) in [("forks", "", true), ("safe", "&quorum=2", false)] {
        let first = gossip(name, parameters).start().await.unwrap();
        first.ready().await.unwrap();
        assert_eq!(internal::inspect(&first, |node| node.fork_notice()).await.unwrap(), None);
        let second = gossip(name, parameters).start().await.unwrap();
        second.ready().await.unwrap();
        let notice = internal::inspect(&second, |node| node.fork_notice()).await.unwrap();
        assert_eq!(
            notice.map(|it| it.contains(": plain; add `quorum=N`")),
            can_fork.then_some(true)
        );
    }
}

#[tokio::test]
async fn member_that_has_not_reached_its_seeds_reports_no_entity_as_missing() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let seeds = format!("&seeds={}", silent.local_addr().unwrap());
    let member =
        gossip("apart", &seeds).join_timeout(Duration::from_secs(2)).start().await.unwrap();
    member.ready().await.unwrap();
    let cell = Plain::named(&member, "a").unwrap();
    let error = cell.read(Plain::get, ()).within(Duration::from_secs(1)).await.unwrap_err();
    assert!(matches!(error, EntityError::NotApplied { .. }), "{error}");
}

#[tokio::test]
async fn singleton_default_applies_to_tasks_and_entities() {
    let start = |builder: Builder| {
        let task = |_: String, cx: ChildContext| async move {
            cx.stopping().await;
            Ok(())
        };
        builder.exclusivity(Exclusivity::Singleton).tasks("task", ["a"], task).start()
    };
    let error = start(gossip("singletons-refused", "")).await.unwrap_err();
    assert!(error.to_string().contains("add `quorum=N`"), "{error}");

    for (builder, mode) in [
        (gossip("singletons", "&quorum=1"), Exclusivity::Quorum { size: NonZeroU32::MIN }),
        (member("memory://singletons").kind(Plain::kind(())), Exclusivity::Strict),
    ] {
        let member = start(builder).await.unwrap();
        member.wait_running(&"task/a".parse().unwrap(), WITHIN).await.unwrap();
        assert_eq!(mode_of_new::<0>(&member).await, Some(Exclusivity::Singleton));
        let specs = member.specs().await.unwrap();
        let modes: Vec<_> = specs.iter().map(|it| it.resolved_exclusivity()).collect();
        assert_eq!(modes, [Some(mode); 2]);
        assert_eq!(member.mode_changes().await.unwrap(), []);
    }
}
