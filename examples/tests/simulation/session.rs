//! The `Session` that the guide of 0.3.0 taught, unchanged. Programs that copied it must stay safe.

use std::time::Duration;

use pogo::{CallError, prelude::*};
use pogo_sim::kit::{Contents, Member, Model, Workload, WriteResult};

const LIFETIME: Duration = Duration::from_mins(30);

pub(crate) struct Session;

impl Child for Session {
    const KIND: &'static str = "session";
    type Args = ();
    type State = String;

    async fn run(&self, (): (), cx: ChildContext<String>) -> Exit {
        let mut value = cx.inherited()?.unwrap_or_default();
        if cx.alarm_time().await?.is_none() {
            cx.set_alarm(LIFETIME).await?; // a session that is only read expires too
        }
        cx.stop_when_idle(Duration::from_secs(60));
        cx.ready();
        loop {
            tokio::select! {
                biased;
                _ = cx.alarm() => {
                    cx.finished(); // deletes the child and its state
                    return Ok(());
                }
                next = cx.next_request::<Self>() => {
                    let Some((write, reply)) = next else { return Ok(()) };
                    if let Some(written) = write {
                        value = written;
                        cx.set_alarm(LIFETIME).await?;
                        cx.checkpoint(&value).await?;
                    }
                    reply.send(value.clone());
                }
            }
        }
    }
}

impl Callable for Session {
    type Request = Option<String>; // a value to write, or `None` to read
    type Reply = String;
}

fn contents(value: &str) -> Contents {
    Vec::from_iter(value.parse().ok()).into()
}

#[async_trait::async_trait]
impl Workload for Session {
    fn model(&self) -> Model {
        let mut model = Model::new(Self::KIND);
        model.overwrites = true;
        model.lifetime = Some(LIFETIME);
        model.max_writes = 8;
        model
    }

    async fn write(&self, member: &Member, name: &str, number: u32) -> WriteResult {
        let session = member.on_demand::<Self>(name, &()).expect("a valid name");
        match session.call(&Some(number.to_string())).await {
            Ok(_) => WriteResult::Acknowledged,
            Err(error) if error.may_have_run() => WriteResult::Unknown(error.to_string()),
            Err(error) => WriteResult::NotApplied(error.to_string()),
        }
    }

    async fn read(&self, member: &Member, name: &str) -> Option<Result<Contents, String>> {
        let session = member.on_demand::<Self>(name, &()).expect("a valid name");
        Some(match member.child_ref::<Self>(session.id().clone()).call(&None).await {
            Ok(value) => Ok(contents(&value)),
            Err(CallError::NotFound { .. }) => Ok(Contents::default()),
            Err(error) => Err(error.to_string()),
        })
    }

    fn decode(&self, json: &str) -> serde_json::Result<Contents> {
        serde_json::from_str(json).map(contents)
    }
}
