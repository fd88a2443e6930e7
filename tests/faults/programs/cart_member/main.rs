//! A member process that hosts carts and calls them for a test.
//!
//! Usage: `cart_member URL [--client] [--singleton]`

#[cfg(target_os = "linux")]
mod cart;
#[cfg(target_os = "linux")]
#[path = "../control.rs"]
mod control;
#[cfg(target_os = "linux")]
mod requests;
#[cfg(target_os = "linux")]
#[path = "../serve.rs"]
mod serve;
#[cfg(target_os = "linux")]
mod singleton;

#[cfg(target_os = "linux")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    use pogo::{Supervisor, entity::Entity};

    let url = std::env::args().nth(1).ok_or("give a backend URL")?;
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "pogo=info".to_owned());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let builder = Supervisor::builder("shop").backend(url);
        let mut builder =
            builder.kind(cart::Cart::<false>::kind(())).kind(cart::Cart::<true>::kind(()));
        for flag in std::env::args().skip(2) {
            builder = match flag.as_str() {
                "--client" => builder.client(),
                "--singleton" => {
                    builder.kind(singleton::Singleton).declare("singleton", [singleton::spec()?])
                }
                _ => return Err(format!("unknown flag {flag:?}").into()),
            };
        }
        serve::serve(builder.start().await?, cart::execute).await
    });
    // A read from stdin cannot be cancelled.
    runtime.shutdown_background();
    result
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("the fault tests need Linux")
}
