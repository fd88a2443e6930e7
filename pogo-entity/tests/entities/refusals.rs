//! A backend that refuses writes and still serves reads, as a full store does.

use std::sync::Arc;

use futures_util::future::join;
use pogo_core::{
    memory::{HubConfig, MemoryBackend},
    runtime::{MemoryOnly, Supervisor},
};
use pogo_entity::{Cause, Context, Entity, Handlers, Reply};
use serde::{Deserialize, Serialize};

use crate::fixture::MINUTE;

const LIMIT: usize = 64 * 1024;

#[derive(Default, Serialize, Deserialize)]
struct Text(String);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Text {
    async fn resize(&mut self, len: usize, _: &mut Context<Self>) -> Reply<()> {
        self.0 = "x".repeat(len);
        Ok(())
    }

    async fn len(&self, (): (), _: &Context<Self>) -> Reply<usize> {
        Ok(self.0.len())
    }
}

impl Entity for Text {
    const KIND: &str = "text";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("resize", Self::resize).read("len", Self::len)
    }
}

#[tokio::test]
async fn refused_writes_name_the_cause_and_reads_between_them_are_served() {
    let backend =
        MemoryBackend::with_config(HubConfig { max_value_bytes: LIMIT, ..HubConfig::default() });
    let builder = Supervisor::<MemoryOnly>::builder("refusals").membership(Arc::new(backend));
    let member = builder.kind(Text::kind(())).start().await.unwrap();
    let text = Text::named(&member, "a").unwrap();
    let resize = |len| text.write(Text::resize, len).within(MINUTE).into_future();
    let len = || text.read(Text::len, ()).within(MINUTE).into_future();
    resize(1).await.unwrap();
    let error = resize(LIMIT).await.unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::StoreRefused), true));
    assert!(error.to_string().contains("the backend allows at most"), "{error}");
    for _ in 0..20 {
        let (written, read) = join(resize(LIMIT), len()).await;
        assert_eq!((written.unwrap_err().cause(), read), (Some(Cause::StoreRefused), Ok(1)));
    }
    resize(2).await.unwrap();
    assert_eq!(len().await, Ok(2));
}
