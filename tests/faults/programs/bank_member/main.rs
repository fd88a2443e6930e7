//! A member process that hosts accounts and calls them for a test. Its argument is the backend URL.

#[cfg(target_os = "linux")]
#[path = "../../../../examples/tests/simulation/account.rs"]
#[expect(dead_code, reason = "only the test audits the accounts")]
mod account;
#[cfg(target_os = "linux")]
#[path = "../control.rs"]
mod control;
#[cfg(target_os = "linux")]
mod requests;
#[cfg(target_os = "linux")]
#[path = "../serve.rs"]
mod serve;

#[cfg(target_os = "linux")]
async fn execute(member: pogo::Supervisor, request: requests::Request) -> requests::Outcome {
    use pogo::entity::Entity;

    use self::{
        account::Account,
        requests::{Outcome, Request},
    };

    let (Request::Transfer { from: name, .. } | Request::Read(name)) = &request;
    let result = match (Account::named(&member, name), request) {
        (Ok(it), Request::Transfer { cents, .. }) => {
            it.write(Account::transfer, cents).await.map(|()| Outcome::Applied)
        }
        (Ok(it), Request::Read(_)) => it.read(Account::get, ()).await.map(Outcome::State),
        (Err(error), _) => Ok(Outcome::NotApplied(error.to_string())),
    };
    result.unwrap_or_else(|error| {
        let outcome = if error.may_have_applied() { Outcome::Unknown } else { Outcome::NotApplied };
        outcome(error.to_string())
    })
}

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    use pogo::{Supervisor, entity::Entity};

    let url = std::env::args().nth(1).ok_or("give a backend URL")?;
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "pogo=info".to_owned());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let builder = Supervisor::builder("bank").backend(url).kind(account::Account::kind(()));
        serve::serve(builder.start().await?, execute).await
    });
    // A read from stdin cannot be cancelled.
    runtime.shutdown_background();
    result
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the fault tests need Linux")
}
