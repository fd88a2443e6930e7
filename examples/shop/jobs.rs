//! The workers and the scheduled job.

use std::time::{Duration, UNIX_EPOCH};

use pogo::{prelude::*, schedule::Run};
use sqlx::{PgPool, query, query_scalar};
use tokio::time::sleep;

const STORE_RATE: &str = "
UPDATE rates SET rate = $2, token = $3::numeric
WHERE currency = $1 AND token <= $3::numeric";

const STORE_REPORT: &str = "
INSERT INTO reports SELECT to_timestamp($1), coalesce(sum(cents), 0) FROM sales
ON CONFLICT (due) DO NOTHING";

pub(crate) async fn load_currencies(pool: PgPool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT currency FROM rates").fetch_all(&pool).await
}

pub(crate) async fn follow_rate(pool: PgPool, currency: String, cx: ChildContext) -> Exit {
    let token = cx.token().ok_or("this backend has no fencing tokens")?.get().to_string();
    loop {
        let rate = 1.25; // a real worker would ask its provider
        let update = query(STORE_RATE).bind(&currency).bind(rate).bind(&token);
        if update.execute(&pool).await?.rows_affected() == 0 {
            return Err("the row is gone, or a newer worker has written it".into());
        }
        sleep(Duration::from_secs(10)).await;
    }
}

pub(crate) async fn write_report(pool: PgPool, run: Run) -> Exit {
    let due = run.due().duration_since(UNIX_EPOCH)?.as_secs_f64();
    query(STORE_REPORT).bind(due).execute(&pool).await?;
    Ok(())
}
