//! Tests a member's own name and address, and custom backend URL schemes.

use pogo::{
    Args, ChildSpec,
    backend::{Backend, BackendUrl, Backends, MemoryOnly, Naming, SupervisorOver},
    error::BackendError,
    prelude::*,
};

use crate::{WITHIN, member};

#[tokio::test(flavor = "multi_thread")]
async fn assigned_name_is_available_before_the_member_is_ready() {
    let url = "memory://facade-suffix?name=a";
    let first = member(url).start().await.unwrap();
    let second = member(url).start().await.unwrap();
    assert_eq!(first.me().await.unwrap().id.name.as_str(), "a");
    let me = second.me().await.unwrap();
    assert!(me.is_me && me.id.name.as_str() == "a-2", "{me:?}");
    second.shutdown().await;
    assert!(second.me().await.is_err());
}

#[cfg(feature = "gossip")]
#[tokio::test(flavor = "multi_thread")]
async fn member_and_its_children_know_the_advertised_address() {
    let tell = |(): (), cx: ChildContext| async move {
        let address = cx.member_view().await?.address.ok_or("it has no address")?;
        cx.ready_at(format!("http://{address}"));
        cx.stopping().await;
        Ok(())
    };
    let start =
        |url: String| Supervisor::builder("facade").backend(url).kind_fn("tell", tell).start();
    let a = start("gossip://127.0.0.1:0?preset=local&name=a".to_owned()).await.unwrap();
    let address = a.me().await.unwrap().address.unwrap();
    let seeds = format!("gossip://127.0.0.1:0?preset=local&name=b&seeds={address}");
    let b = start(seeds).await.unwrap();
    b.ready().await.unwrap();
    let seen = b.members().await.unwrap();
    assert_eq!(seen.first().unwrap().address.as_ref(), Some(&address), "{seen:?}");

    let id: ChildId = "x".parse().unwrap();
    let spec = ChildSpec::of_kind(id.clone(), "tell".parse().unwrap(), Args::new(&()).unwrap());
    a.start_child(spec).await.unwrap();
    let mut child = a.watch(&id).await.unwrap();
    let endpoint = loop {
        assert!(tokio::time::timeout(WITHIN, child.changed()).await.unwrap());
        if let Some(endpoint) = child.latest().and_then(|child| child.endpoint) {
            break endpoint;
        }
    };
    let holder = a.lookup(&id).await.unwrap().unwrap().member.unwrap();
    let members = a.members().await.unwrap();
    let holder = members.iter().find(|member| member.id.name == holder).unwrap();
    assert_eq!(endpoint, format!("http://{}", holder.address.as_ref().unwrap()));
}

/// An application-defined backend with the URL `home://NAME`.
struct Home;

impl Backends for Home {
    fn open(url: &str) -> Result<Backend, BackendError> {
        let parsed = BackendUrl::parse(url)?;
        if parsed.scheme() != "home" {
            let scheme = parsed.scheme().to_owned();
            let known = "home".to_owned();
            return Err(BackendError::UnknownScheme { scheme, known });
        }
        let backend = MemoryOnly::open("memory://facade-home")?;
        Ok(Backend { name: Some(parsed.rest().parse()?), naming: Naming::Exact, ..backend })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn supervisor_accepts_custom_url_schemes() {
    let start = |url: &str| {
        let builder = SupervisorOver::<Home>::builder("facade").backend(url);
        builder.kind(crate::Idle).start()
    };
    let supervisor: SupervisorOver<Home> = start("home://a").await.unwrap();
    assert_eq!(supervisor.me().await.unwrap().id.name.as_str(), "a");
    let spec = ChildSpec::new::<crate::Idle>("x", &String::new()).unwrap();
    let id = spec.id.clone();
    supervisor.start_child(spec).await.unwrap();
    supervisor.wait_running(&id, WITHIN).await.unwrap();
    let refusal = start("memory://a").await.unwrap_err().to_string();
    assert_eq!(refusal, "unknown backend \"memory\"; expected one of: home");
}
