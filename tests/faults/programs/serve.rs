//! The main loop of a member process, which runs the requests of a test.

use std::{error::Error, io};

use pogo::Supervisor;
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use crate::control::{API_ADDRESS, Input, Output, Response, now};

/// Runs each request from stdin with `execute`. On SIGTERM, drains the member and returns.
pub(crate) async fn serve<R, F>(
    member: Supervisor,
    execute: fn(Supervisor, R) -> F,
) -> Result<(), Box<dyn Error>>
where
    R: DeserializeOwned + Send + 'static,
    F: Future<Output: Serialize> + Send + 'static,
{
    let shutdown = member.shutdown_requested();
    let _api = pogo::http::serve(&member, API_ADDRESS).await?;
    print(&Output::<()>::Started)?;
    let requests = async {
        let mut lines = BufReader::new(stdin()).lines();
        while let Some(line) = lines.next_line().await? {
            let Input { id, request } = serde_json::from_str(&line)?;
            let member = member.clone();
            tokio::spawn(async move {
                let began = now();
                let outcome = execute(member, request).await;
                print(&Output::Response(Response { id, began, ended: now(), outcome }))
            });
        }
        io::Result::Ok(())
    };
    let life_cycle = async {
        member.ready().await.map_err(io::Error::other)?;
        print(&Output::<()>::Ready)?;
        shutdown.await?;
        member.leave().await;
        io::Result::Ok(())
    };
    tokio::select! {
        result = requests => result?,
        result = life_cycle => result?,
    }
    Ok(())
}

fn print(output: &Output<impl Serialize>) -> io::Result<()> {
    println!("{}", serde_json::to_string(output)?);
    Ok(())
}
