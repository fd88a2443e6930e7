//! Lays out the demo's live table of members, services and recent events.
//!
//! The `screen` module draws the lines. If the terminal is too short, the oldest events are
//! omitted.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use unicode_width::UnicodeWidthStr as _;

use super::{
    event::{Event, Millis, ProcessInfo, Spread},
    service_report::ServiceReport,
    styled_line::{Line, Style, truncate},
    wallets::{WalletEvent, WalletsFrame},
};
use crate::lab::local_cluster::dashboard_link;

/// The display state accumulated from demo events.
#[derive(Debug)]
pub(crate) struct View {
    title: String,
    members: BTreeMap<String, State>,
    processes: BTreeMap<String, ProcessInfo>,
    recent: VecDeque<(Duration, Style, String)>,
    failovers: Vec<Millis>,
    kills: usize,
}

/// The values sampled for each redraw.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) at: Duration,
    pub(crate) children: usize,
    pub(crate) by_member: BTreeMap<String, BTreeSet<String>>,
    pub(crate) duplicates: u64,
    /// The probe results, if the monitors run in this process.
    pub(crate) services: Option<Vec<ServiceReport>>,
    /// The wallets, if the demo runs those instead of monitors.
    pub(crate) wallets: Option<WalletsFrame>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Starting,
    Up,
    Killed,
}

const MAX_RECENT: usize = 50;
const BAR: usize = 24;

impl View {
    /// Creates a view in which all members are starting.
    pub(crate) fn new(title: String, members: impl IntoIterator<Item = String>) -> Self {
        Self {
            title,
            members: members.into_iter().map(|name| (name, State::Starting)).collect(),
            processes: BTreeMap::new(),
            recent: VecDeque::new(),
            failovers: Vec::new(),
            kills: 0,
        }
    }

    /// Applies an event that occurred at time `at`.
    pub(crate) fn observe(&mut self, at: Duration, event: &Event) {
        let style = match event {
            Event::Ready(_) => {
                self.members.values_mut().for_each(|state| *state = State::Up);
                Style::Good
            }
            Event::Killed(killed) => {
                self.kills += 1;
                self.members.insert(killed.member.clone(), State::Killed);
                self.processes.remove(&killed.member);
                Style::Warning
            }
            Event::Failover(failover) => {
                self.failovers.extend(failover.all_running);
                if failover.lost == 0 && failover.duplicates == 0 {
                    Style::Good
                } else {
                    Style::Bad
                }
            }
            Event::Fallen(fallen) => {
                self.members.insert(fallen.member.clone(), State::Killed);
                self.processes.remove(&fallen.member);
                Style::Warning
            }
            Event::Restarting(member) => {
                self.members.insert(member.clone(), State::Starting);
                return;
            }
            Event::Up(up) => {
                self.members.insert(up.member.clone(), State::Up);
                self.processes.extend(up.process.map(|process| (up.member.clone(), process)));
                Style::Plain
            }
            Event::Wallets(event) => {
                if let WalletEvent::Failover(failover) = event {
                    self.failovers.extend(failover.all_running);
                }
                if event.is_good() { Style::Good } else { Style::Bad }
            }
            Event::Summary(_) => return,
        };
        self.recent.push_front((at, style, event.to_string()));
        self.recent.truncate(MAX_RECENT);
    }

    /// Returns at most `height` lines of the table.
    pub(crate) fn lines(&self, frame: &Frame, height: usize) -> Vec<Line> {
        let mut lines = vec![self.head(frame), Line::default()];
        lines.extend(self.member_lines(frame));
        lines.push(Line::default());
        if let Some(services) = &frame.services {
            lines.extend(service_lines(services));
            lines.push(Line::default());
        }
        let summary = match &frame.wallets {
            Some(wallets) => {
                lines.extend(wallets.lines());
                wallets.calls_line()
            }
            None => running_line(frame),
        };
        lines.push(self.with_kills(summary));
        lines.push(Line::default());
        lines.extend(self.recent.iter().map(|(at, style, text)| {
            Line::default().with(Style::Dim, format!(" {}  ", clock(*at))).with(*style, text)
        }));
        lines.truncate(height);
        lines
    }

    fn head(&self, frame: &Frame) -> Line {
        Line::default()
            .with(Style::Strong, format!(" pogo demo  {}", clock(frame.at)))
            .with(Style::Plain, format!("   {}", self.title))
            .with(Style::Dim, "   Ctrl-C to quit")
    }

    fn member_lines(&self, frame: &Frame) -> Vec<Line> {
        let processes = if self.processes.is_empty() { ["", ""] } else { ["PROCESS", "HTTP"] };
        let [process, http] = processes;
        let head = format!(
            " {:<12} {:<12} {:>8}  {:BAR$}  {process:>8}  {http}",
            "MEMBER", "STATE", "CHILDREN", ""
        );
        let mut lines = vec![Line::default().with(Style::Dim, head.trim_end())];
        for (name, state) in &self.members {
            let children = frame.by_member.get(name).map_or(0, BTreeSet::len);
            let (style, word) = match state {
                State::Starting => (Style::Warning, "starting"),
                State::Up => (Style::Good, "up"),
                State::Killed => (Style::Bad, "killed"),
            };
            let bar = format!("{:<BAR$}", bar(children, frame.children));
            let mut line = Line::default()
                .with(Style::Strong, format!(" {name:<12} "))
                .with(style, format!("{word:<12} "))
                .with(Style::Plain, format!("{children:>8}  "))
                .with(style, bar);
            if let Some(ProcessInfo { pid, http }) = self.processes.get(name) {
                line = line.with(Style::Dim, format!("  {pid:>8}  {http}"));
            }
            lines.push(line);
        }

        let process = self.processes.values().next_back();
        let link = process.and_then(|process| dashboard_link(process.http));
        lines.extend(
            link.map(|link| Line::default().with(Style::Plain, format!(" dashboard: {link}"))),
        );
        lines
    }

    /// Appends the number of kills and the failover times to `line`.
    fn with_kills(&self, line: Line) -> Line {
        let mut line = line.with(Style::Plain, format!(" · {} killed", self.kills));
        if let Some(Spread { median, longest }) = Spread::of(&self.failovers) {
            line = line
                .with(Style::Plain, format!(" · failover {median} (median), {longest} (longest)"));
        }
        line
    }
}

fn running_line(frame: &Frame) -> Line {
    let running: BTreeSet<&String> = frame.by_member.values().flatten().collect();
    let running = running.len();
    let style = if running == frame.children { Style::Good } else { Style::Warning };
    let twice = if frame.duplicates == 0 { Style::Good } else { Style::Bad };
    Line::default()
        .with(style, format!(" {running} of {} running", frame.children))
        .with(Style::Plain, " · ")
        .with(twice, format!("{} ran twice", frame.duplicates))
}

fn service_lines(services: &[ServiceReport]) -> Vec<Line> {
    let mut lines = vec![Line::default().with(
        Style::Dim,
        format!(
            " {:<12} {:<28} {:>8} {:>6} {:>10} {:>8}  {}",
            "SERVICE", "TARGET", "MONITORS", "OK", "LATENCY", "FAILURES", "LAST RESULT"
        ),
    )];
    for service in services {
        let style = if service.trouble.is_some() { Style::Bad } else { Style::Good };
        let well = if service.ok == service.monitors { Style::Good } else { Style::Bad };
        let latency = service.last_latency.map_or_else(String::new, |latency| latency.to_string());
        let row = match service.consecutive_failures {
            0 => String::new(),
            failures => failures.to_string(),
        };
        lines.push(
            Line::default()
                .with(Style::Strong, format!(" {} ", fit(&service.name, 12)))
                .with(Style::Dim, format!("{} ", fit(&service.target, 28)))
                .with(Style::Plain, format!("{:>8} ", service.monitors))
                .with(well, format!("{:>6} ", service.ok))
                .with(Style::Plain, format!("{latency:>10} "))
                .with(Style::Bad, format!("{row:>8}  "))
                .with(style, service.last()),
        );
    }
    lines
}

/// Pads or truncates `text` to `width` terminal columns. It ends with an ellipsis if it was too long.
fn fit(text: &str, width: usize) -> String {
    let shown = if text.width() <= width {
        text.to_owned()
    } else {
        format!("{}…", truncate(text, width.saturating_sub(1)))
    };

    let padding = " ".repeat(width.saturating_sub(shown.width()));
    shown + &padding
}

fn bar(part: usize, whole: usize) -> String {
    "█".repeat((part * BAR).div_ceil(whole.max(1)).min(BAR))
}

/// Formats a duration as `MM:SS`.
pub(crate) fn clock(at: Duration) -> String {
    let seconds = at.as_secs();
    format!("{:02}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::demo::event::{Failover, Killed, Ready, Up};

    fn frame(by_member: &[(&str, usize)]) -> Frame {
        let ids = |n: usize, at: usize| (0..n).map(|i| format!("{at}/{i}")).collect();
        Frame {
            at: Duration::from_secs(83),
            children: by_member.iter().map(|(_, children)| children).sum(),
            by_member: by_member
                .iter()
                .enumerate()
                .map(|(at, (name, n))| ((*name).to_owned(), ids(*n, at)))
                .collect(),
            duplicates: 0,
            services: None,
            wallets: None,
        }
    }

    fn text(view: &View, frame: &Frame, height: usize) -> Vec<String> {
        view.lines(frame, height).iter().map(|line| line.render(200, false)).collect()
    }

    fn failover(ms: u64) -> Event {
        Event::Failover(Failover {
            member: "pogo-1".to_owned(),
            children: 2,
            detected: Some(Millis(Duration::from_millis(1))),
            all_running: Some(Millis(Duration::from_millis(ms))),
            longest_gap: Millis::default(),
            lost: 0,
            duplicates: 0,
        })
    }

    #[test]
    fn table_follows_a_member_through_crash_and_return() {
        let members = ["pogo-1", "pogo-2"].map(str::to_owned);
        let mut view = View::new("memory://demo".to_owned(), members);
        let frame = frame(&[("pogo-1", 2), ("pogo-2", 4)]);
        let state = |view: &View| {
            let lines = text(view, &frame, 50);
            let line = lines.iter().find(|line| line.starts_with(" pogo-1")).unwrap().clone();
            line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(state(&view), ["pogo-1", "starting", "2", "████████"]);
        let at = Duration::from_secs(1);
        view.observe(
            at,
            &Event::Ready(Ready {
                dashboard: None,
                backend: "memory".to_owned(),
                nodes: 2,
                services: 1,
                children: 6,
                all_running: Millis::default(),
            }),
        );
        assert_eq!(state(&view)[1], "up");
        view.observe(at, &Event::Killed(Killed { member: "pogo-1".to_owned(), children: 2 }));
        assert_eq!(state(&view)[1], "killed");
        view.observe(at, &failover(3));
        assert_eq!(state(&view)[1], "killed");
        view.observe(at, &Event::Restarting("pogo-1".to_owned()));
        assert_eq!(state(&view)[1], "starting");
        view.observe(
            at,
            &Event::Up(Up {
                member: "pogo-1".to_owned(),
                after: Millis::default(),
                process: Some(ProcessInfo { pid: 4711, http: ([127, 0, 0, 1], 7900).into() }),
            }),
        );
        assert_eq!(state(&view), ["pogo-1", "up", "2", "████████", "4711", "127.0.0.1:7900"]);
        let all = text(&view, &frame, 50).join("\n");
        assert!(all.contains("dashboard: http://127.0.0.1:7900#token="), "{all}");
        assert!(
            all.contains("01:23") && all.contains("6 of 6 running") && all.contains("1 killed"),
            "{all}"
        );
        assert!(all.contains("failover 3 ms (median), 3 ms (longest)"), "{all}");
    }

    #[test]
    fn oldest_events_are_omitted_on_a_short_screen() {
        let mut view = View::new(String::new(), ["pogo-1".to_owned()]);
        for at in 1..=60 {
            view.observe(Duration::from_secs(at), &failover(at));
        }
        let frame = frame(&[("pogo-1", 1)]);
        let lines = text(&view, &frame, 12);
        assert_eq!(lines.len(), 12);
        assert!(lines.iter().any(|line| line.contains("running again in 60 ms")), "{lines:?}");
        assert!(!lines.iter().any(|line| line.contains("running again in 1 ms")), "{lines:?}");
    }
}
