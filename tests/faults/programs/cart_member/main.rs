//! A member process that hosts carts and calls them for a test.
//!
//! Usage: `cart_member URL [--client] [--sharded] [--effects] [--jobs] [--singleton | --strict]`

#[cfg(target_os = "linux")]
mod cart;
#[cfg(target_os = "linux")]
#[path = "../control.rs"]
mod control;
#[cfg(target_os = "linux")]
mod jobs;
#[cfg(target_os = "linux")]
mod requests;
#[cfg(target_os = "linux")]
#[path = "../serve.rs"]
mod serve;
#[cfg(target_os = "linux")]
mod singleton;

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    use pogo::Supervisor;

    let url = std::env::args().nth(1).ok_or("give a backend URL")?;
    let filter =
        std::env::var("RUST_LOG").unwrap_or_else(|_| "pogo=info,pogo::calls=debug".to_owned());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let mut builder = Supervisor::builder("shop").backend(&url);
        for flag in std::env::args().skip(2) {
            builder = match flag.as_str() {
                "--sharded" | "--effects" => builder,
                // The test starts this child itself.
                "--offer-singleton" => builder.kind(singleton::Singleton),
                "--jobs" => {
                    let name = url.split(['?', '&']).find_map(|part| part.strip_prefix("name="));
                    jobs::add(builder, name.ok_or("give a name in the URL")?)?
                }
                "--client" => builder.client(),
                "--singleton" => {
                    builder.kind(singleton::Singleton).declare("singleton", [singleton::spec()?])
                }
                "--strict" => {
                    let spec = singleton::spec()?.exclusivity(pogo::Exclusivity::Singleton);
                    builder.kind(singleton::Singleton).declare("singleton", [spec])
                }
                _ => return Err(format!("unknown flag {flag:?}").into()),
            };
        }

        let has = |flag| std::env::args().any(|it| it == flag);
        let options = cart::Options { has_effects: has("--effects") };
        if has("--sharded") {
            cart::host::<true>(builder, options).await
        } else {
            cart::host::<false>(builder, options).await
        }
    });
    // A read from stdin cannot be cancelled.
    runtime.shutdown_background();
    result
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the fault tests need Linux")
}
