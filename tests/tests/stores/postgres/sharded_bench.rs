//! Runs the benchmark of sharded entities at a small size. Checks its results, not their speed.

mod soak {
    use serde_json::Value;

    use crate::postgres::{PostgresServer, access::pogo};

    #[tokio::test]
    async fn every_measure_has_a_baseline() {
        const SMALL: &str = "bench --scenario sharded --json --trials 1 --for 1s --nodes 1 --callers 4 --children 50 --rows 1000";
        let server = PostgresServer::start_local(None, "").await;
        let url = server.url("").replace("shop@", "postgres@");

        let arguments: Vec<_> = SMALL.split(' ').chain(["--backend", &url]).collect();
        let trial: Value = serde_json::from_str(&pogo(&arguments).await).unwrap();

        let results = trial["results"].as_array().unwrap();
        assert_eq!(results.len(), 10, "{trial}");
        assert!(
            results.iter().all(|it| it["sharded"].is_f64() && it["baseline"].is_f64()),
            "{trial}"
        );
        assert_eq!(
            server.sql("SELECT count(*) FROM pogo.entities WHERE name LIKE 'loaded-%'").await,
            "1000"
        );
    }
}
