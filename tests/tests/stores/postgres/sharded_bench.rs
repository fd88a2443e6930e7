//! Runs the benchmark of sharded entities at a small size. Checks its results, not their speed.

mod soak {
    use pogo_conformance::free_address;
    use serde_json::Value;
    use tokio::process::Command;

    use crate::support::{output, program};

    /// The script starts its own server. The benchmark could not read the CPU time of a test's server, which has its own
    /// process ids.
    #[tokio::test]
    async fn every_measure_has_a_baseline() {
        const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/sharded_bench.sh");
        const SMALL: &str = "--json --for 1s --nodes 1 --callers 4 --children 50 --rows 1000";

        let mut script = Command::new(SCRIPT);
        script.arg(program("pogo")).args(SMALL.split(' '));
        script.env("POGO_BENCH_PORT", free_address().unwrap().port().to_string());
        let trial: Value = serde_json::from_str(&output(script).await.unwrap()).unwrap();

        let results = trial["results"].as_array().unwrap();
        assert_eq!(results.len(), 21, "{trial}");
        assert!(
            results.iter().all(|it| it["sharded"].is_f64() && it["baseline"].is_f64()),
            "{trial}"
        );
    }
}
