//! A backend that refuses writes and still serves reads, as a full store does.

use std::{sync::Arc, time::Duration};

use futures_util::future::join;
use pogo_entity::{Cause, Context, Entity, Handlers, Reply};
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_runtime::{Exit, MemoryOnly, Supervisor};
use pogo_test_support::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::{
    fixture::MINUTE,
    metrics::{assert_outcomes, sum},
};

const LIMIT: usize = 64 * 1024;

#[derive(Default, Serialize, Deserialize)]
struct Text(String);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Text {
    async fn resize(&mut self, len: usize, _: &mut Context<Self>) -> Reply<()> {
        self.0 = "x".repeat(len);
        Ok(())
    }

    async fn grow_later(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        cx.set_alarm(Duration::ZERO);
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
        on.write("resize", Self::resize)
            .write("grow_later", Self::grow_later)
            .read("len", Self::len)
    }

    async fn alarm(&mut self, _: &mut Context<Self>) -> Exit {
        self.0 = "x".repeat(LIMIT);
        Ok(())
    }
}

async fn start() -> Supervisor<MemoryOnly> {
    let backend =
        MemoryBackend::with_config(HubConfig { max_value_bytes: LIMIT, ..HubConfig::default() });
    let builder = Supervisor::<MemoryOnly>::builder("refusals").membership(Arc::new(backend));
    builder.kind(Text::kind(())).start().await.unwrap()
}

#[tokio::test]
async fn refused_writes_name_the_cause_and_reads_between_them_are_served() {
    let member = start().await;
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

    let expected = [("resize", "ok", 2), ("resize", "store-refused", 21), ("len", "ok", 21)];
    assert_outcomes(&member.metrics().await.unwrap().to_string(), "text", &expected);
    let reason = eventually("it is unhealthy", MINUTE, async || {
        member.lookup(text.id()).await.unwrap().unwrap().unhealthy.ok_or(())
    });
    assert!(reason.await.contains("the backend keeps refusing its writes"));
}

#[tokio::test]
async fn alarm_whose_write_is_refused_is_not_counted_as_ok() {
    let member = start().await;
    let text = Text::named(&member, "a").unwrap();
    text.write(Text::grow_later, ()).within(MINUTE).await.unwrap();
    let alarms = r#"pogo_entity_requests_total{kind="text",handler="alarm","#;
    let page = eventually("the alarm is counted", MINUTE, async || {
        let page = member.metrics().await.unwrap().to_string();
        if sum(&page, alarms) > 0 { Ok(page) } else { Err(page) }
    });
    let page = page.await;
    assert_eq!(sum(&page, alarms), sum(&page, &format!(r#"{alarms}outcome="store-refused""#)));
}
