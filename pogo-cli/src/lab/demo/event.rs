//! Demo events, with their JSON and text formats.

use std::{fmt, net::SocketAddr, time::Duration};

use serde::{Serialize, Serializer};

use super::{service_report::ServiceReport, wallets::WalletEvent};

/// An event in the demo's output.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum Event {
    /// All children have started.
    Ready(Ready),
    /// The demo killed a member.
    Killed(Killed),
    /// A failover completed or timed out.
    Failover(Failover),
    /// A member exited unexpectedly.
    Fallen(Fallen),
    /// The named member is being restarted. Only the live table shows this.
    #[serde(skip)]
    Restarting(String),
    /// A member joined or rejoined.
    #[serde(skip)]
    Up(Up),
    /// The final results.
    Summary(Summary),
    /// An event of `--wallets`, which has its own tag.
    #[serde(untagged)]
    Wallets(WalletEvent),
}

impl Event {
    /// Returns `true` if this is the summary of a demo in which every check has passed.
    pub(crate) const fn is_clean_summary(&self) -> bool {
        matches!(self, Self::Summary(summary) if summary.is_clean())
            || matches!(self, Self::Wallets(WalletEvent::Summary(summary)) if summary.is_clean())
    }
}

/// The event emitted when all children have started.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Ready {
    pub(crate) backend: String,
    pub(crate) nodes: usize,
    pub(crate) services: usize,
    pub(crate) children: usize,
    /// Time from the start request until the last child was running.
    #[serde(rename = "all_running_ms")]
    pub(crate) all_running: Millis,
    /// A link to the dashboard of one member, with the demo's token. It is valid while that member is up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dashboard: Option<String>,
}

/// The event emitted when the demo kills a member.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Killed {
    pub(crate) member: String,
    /// Number of children that the member was running.
    pub(crate) children: usize,
}

/// The event emitted when a member exits unexpectedly.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Fallen {
    pub(crate) member: String,
}

/// The measurements of one failover.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Failover {
    pub(crate) member: String,
    /// Number of children that the killed member was running.
    pub(crate) children: usize,
    /// Time from the kill to the first restart, or `None` if no child restarted in time.
    #[serde(rename = "detected_ms")]
    pub(crate) detected: Option<Millis>,
    /// Time from the kill to the last restart, or `None` if any child did not restart in time.
    #[serde(rename = "all_running_ms")]
    pub(crate) all_running: Option<Millis>,
    /// The longest downtime of any affected child.
    #[serde(rename = "longest_gap_ms")]
    pub(crate) longest_gap: Millis,
    /// Children that did not run again in time.
    pub(crate) lost: usize,
    /// Runs that overlapped another run of the same child.
    pub(crate) duplicates: u64,
}

/// The event emitted when a member has joined.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Up {
    pub(crate) member: String,
    /// Time from starting the member until it joined.
    pub(crate) after: Millis,
    pub(crate) process: Option<ProcessInfo>,
}

/// The process id and HTTP address of a member that runs as a separate process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessInfo {
    pub(crate) pid: u32,
    pub(crate) http: SocketAddr,
}

/// The final results of the demo.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Summary {
    #[serde(rename = "elapsed_ms")]
    pub(crate) elapsed: Millis,
    pub(crate) nodes: usize,
    pub(crate) children: usize,
    /// Number of children running at the end.
    pub(crate) running: usize,
    /// Number of children not running at the end.
    pub(crate) lost: usize,
    /// Runs that overlapped another run of the same child, over the whole demo.
    pub(crate) duplicates: u64,
    pub(crate) kills: usize,
    #[serde(rename = "failover_median_ms")]
    pub(crate) failover_median: Option<Millis>,
    #[serde(rename = "failover_max_ms")]
    pub(crate) failover_max: Option<Millis>,
    /// The longest downtime of any child during a failover.
    #[serde(rename = "longest_gap_ms")]
    pub(crate) longest_gap: Millis,
    /// Total number of probes, if the monitors ran in this process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) probes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) services: Option<Vec<ServiceReport>>,
}

impl Summary {
    /// Returns `true` if no child was lost or ran twice.
    pub(crate) const fn is_clean(&self) -> bool {
        self.lost == 0 && self.duplicates == 0
    }
}

/// The median and maximum of a set of durations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Spread {
    pub(crate) median: Millis,
    pub(crate) longest: Millis,
}

impl Spread {
    /// Computes the statistics, or returns `None` if `times` is empty.
    pub(crate) fn of(times: &[Millis]) -> Option<Self> {
        let mut sorted = times.to_vec();
        sorted.sort_unstable();
        Some(Self {
            median: *sorted.get(sorted.len().saturating_sub(1) / 2)?,
            longest: *sorted.last()?,
        })
    }
}

/// A duration displayed in milliseconds, with two decimals below 10 ms and none above.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Millis(pub(crate) Duration);

impl Millis {
    fn rounded(self) -> f64 {
        let micros = self.0.as_secs_f64() * 1e6;
        let step = if micros < 10_000.0 { 10.0 } else { 1000.0 };
        (micros / step).round() * step / 1000.0
    }
}

impl Serialize for Millis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.rounded())
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{} ms", self.rounded()))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready(ready) => write!(
                f,
                "{}ready: {} of {} on {} using {} after {}",
                ready.dashboard.as_ref().map_or_default(|it| format!("dashboard at {it} - ")),
                count(ready.children, "child", "children"),
                count(ready.services, "service", "services"),
                count(ready.nodes, "member", "members"),
                ready.backend,
                ready.all_running
            ),
            Self::Killed(killed) => write!(
                f,
                "killed {} with {}",
                killed.member,
                count(killed.children, "child", "children")
            ),
            Self::Failover(failover) => failover.fmt(f),
            Self::Fallen(fallen) => {
                write!(f, "{} exited unexpectedly and will be restarted", fallen.member)
            }
            Self::Restarting(member) => write!(f, "restarting {member}"),
            Self::Up(up) => up.fmt(f),
            Self::Summary(summary) => summary.fmt(f),
            Self::Wallets(event) => event.fmt(f),
        }
    }
}

impl fmt::Display for Up {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is up after {}", self.member, self.after)?;
        match self.process {
            Some(ProcessInfo { pid, http }) => write!(f, ": process {pid}, http://{http}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "failover of {}: ", self.member)?;
        match self.detected {
            Some(detected) => write!(f, "detected in {detected}, ")?,
            None => f.write_str("not detected in time, ")?,
        }
        match self.all_running {
            Some(all_running) => write!(
                f,
                "{} running again in {all_running}",
                count(self.children, "child", "children")
            )?,
            None => write!(f, "{} lost", count(self.lost, "child", "children"))?,
        }
        match self.duplicates {
            0 => Ok(()),
            duplicates => write!(f, ", {duplicates} ran twice"),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lasted = humantime::format_duration(Duration::from_secs(self.elapsed.0.as_secs()));
        write!(
            f,
            "{} of {} children running on {} after {lasted}: {} lost, {} ran twice; {}",
            self.running,
            self.children,
            count(self.nodes, "member", "members"),
            self.lost,
            self.duplicates,
            count(self.kills, "member killed", "members killed")
        )?;
        if let (Some(median), Some(max)) = (self.failover_median, self.failover_max) {
            write!(f, ", failover {median} (median) to {max} (longest)")?;
        }
        for service in self.services.iter().flatten() {
            write!(f, "\n  {service}")?;
        }
        Ok(())
    }
}

/// Formats a number with the singular or plural of its noun.
pub(crate) fn count(number: usize, one: &str, many: &str) -> String {
    let noun = if number == 1 { one } else { many };
    format!("{number} {noun}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn failover() -> Failover {
        Failover {
            member: "pogo-1".to_owned(),
            children: 98,
            detected: Some(Millis(Duration::from_micros(234))),
            all_running: Some(Millis(Duration::from_micros(12_345))),
            longest_gap: Millis(Duration::from_micros(12_100)),
            lost: 0,
            duplicates: 0,
        }
    }

    #[test]
    fn failover_event_serializes_with_the_expected_keys() {
        assert_eq!(
            serde_json::to_value(Event::Failover(failover())).unwrap(),
            json!({
                "event": "failover", "member": "pogo-1", "children": 98, "detected_ms": 0.23,
                "all_running_ms": 12.0, "longest_gap_ms": 12.0, "lost": 0, "duplicates": 0,
            })
        );
    }

    #[test]
    fn spread_has_the_median_and_maximum() {
        let times = [9, 1, 5].map(|ms| Millis(Duration::from_millis(ms)));
        let [longest, _, median] = times;
        assert_eq!(Spread::of(&times), Some(Spread { median, longest }));
        assert_eq!(Spread::of(&[]), None);
    }

    #[test]
    fn failover_text_reports_timing_losses_and_duplicates() {
        assert_eq!(
            Event::Failover(failover()).to_string(),
            "failover of pogo-1: detected in 0.23 ms, 98 children running again in 12 ms"
        );
        let bad =
            Failover { all_running: None, detected: None, lost: 1, duplicates: 2, ..failover() };
        assert_eq!(
            bad.to_string(),
            "failover of pogo-1: not detected in time, 1 child lost, 2 ran twice"
        );
    }
}
