//! Entities that a newer release of the application has created.

use std::{
    io,
    sync::{Arc, Mutex},
};

use pogo_core::spec::ChildSpec;
use pogo_entity::{Context, Entity, Handlers, Json, Reply};
use pogo_runtime::{MemoryOnly, Supervisor};
use serde::{Deserialize, Serialize};

use crate::fixture::MINUTE;

#[derive(Default, Serialize, Deserialize)]
struct Old {
    count: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct New {
    count: u32,
    coupon: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Cart<T>(T);

impl<T: Json + Default + Sync> Cart<T> {
    #[expect(clippy::unused_async, reason = "every handler is async")]
    async fn touch(&mut self, (): (), _: &mut Context<Self>) -> Reply<()> {
        Ok(())
    }

    async fn member(name: &str) -> Supervisor<MemoryOnly> {
        let builder = Supervisor::builder("rollback").backend("memory://rollback").name(name);
        builder.kind(Self::kind(())).start().await.unwrap()
    }

    async fn touch_all(member: &Supervisor<MemoryOnly>) {
        for name in 0..5 {
            Self::named(member, name).unwrap().write(Self::touch, ()).within(MINUTE).await.unwrap();
        }
    }
}

impl<T: Json + Default + Sync> Entity for Cart<T> {
    const KIND: &str = "cart";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("touch", Self::touch)
    }

    fn configure(spec: ChildSpec) -> ChildSpec {
        spec.label("size", size_of::<T>().to_string())
    }
}

#[derive(Default)]
struct Log(Mutex<String>);

impl io::Write for &Log {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().push_str(&String::from_utf8_lossy(buf));
        Ok(buf.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn unknown_field_and_changed_labels_are_logged_once_for_all_entities() {
    let log = Arc::<Log>::default();
    let _guard =
        crate::logging::capture(tracing_subscriber::fmt().with_writer(Arc::clone(&log)).finish());
    let new = Cart::<New>::member("new").await;
    Cart::<New>::touch_all(&new).await;
    let old = Cart::<Old>::member("old").await;
    old.ready().await.unwrap();
    new.shutdown().await;
    Cart::<Old>::touch_all(&old).await;
    let log = log.0.lock().unwrap().clone();
    assert_eq!(log.matches("differ from `Entity::configure`").count(), 1, "{log}");
    let warnings: Vec<_> = log.lines().filter(|it| it.contains("writes keep it")).collect();
    assert!(
        matches!(warnings[..], [line] if line.contains("coupon") && line.contains("cart")),
        "{log}"
    );
}
