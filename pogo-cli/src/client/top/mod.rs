//! `pogo top`: a live terminal view of kinds, members and children. It redraws only after a change.

mod children;
mod kinds;
mod polls;
mod rows;
#[cfg(test)]
mod tests;
mod view;

use std::{io, pin::pin, time::Duration};

use futures_util::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use ratatui::{
    DefaultTerminal,
    crossterm::event::{self, Event, KeyEventKind},
};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep_until},
};

use self::view::View;
use super::{
    api::Client,
    events::Lines,
    outcome::{Answered, ClientError},
};

/// Minimum interval between redraws for changes in the cluster.
const FRAME: Duration = Duration::from_millis(100);
/// Interval between redraws while a row may show a relative time.
const CLOCK_TICK: Duration = Duration::from_secs(1);

pub(super) async fn show(client: &Client, shows_internal: bool) -> Result<Answered, ClientError> {
    // Connect before switching to the alternate screen, so that an error stays visible.
    let events = client.agent.open("/v1/events?idle_entities=false").await?;
    let mut terminal = ratatui::try_init()?;
    let ended = follow(client, events, View::new(shows_internal), &mut terminal).await;
    ratatui::restore();
    ended
}

/// Keeps the screen up to date until the user quits or the connection ends.
async fn follow(
    client: &Client,
    mut events: Incoming,
    mut view: View,
    terminal: &mut DefaultTerminal,
) -> Result<Answered, ClientError> {
    let mut input = input();
    let mut lines = Lines::default();
    let (query, queries) = watch::channel(None);
    let mut updates = pin!(polls::updates(client, queries));
    let mut drawn = Instant::now();
    let mut due = Some(drawn);

    loop {
        if due.is_some_and(|time| time <= Instant::now()) {
            terminal.draw(|frame| view.draw(frame))?;
            drawn = Instant::now();
            due = view.shows_relative_times().then(|| drawn + CLOCK_TICK);
            let wanted = view.idle_query();
            if *query.borrow() != wanted {
                query.send_replace(wanted);
            }
        }

        let has_changed = tokio::select! {
            event = input.recv() => match event {
                Some(Event::Key(key)) if view.press(key) => return Ok(Answered::Done),
                None => return Ok(Answered::Done),
                Some(_) => {
                    due = Some(drawn);
                    false
                }
            },
            frame = events.frame() => {
                let Some(Ok(frame)) = frame else {
                    let error = "lost the connection to the agent: restart it or use another with --http";
                    return Err(ClientError::Ended(error.to_owned()));
                };
                let lines = frame.data_ref().map_or_default(|data| lines.take(data));
                let events = lines.iter().filter_map(|line| line.strip_prefix("data:"));
                events.fold(false, |has_changed, event| view.take(event) | has_changed)
            }
            Some(update) = updates.next() => view.apply(update),
            () = sleep_until(due.unwrap_or(drawn)), if due.is_some() => false,
        };
        if has_changed {
            due = Some(drawn + FRAME);
        }
    }
}

/// Reads key presses and size changes on a blocking thread until the returned receiver is dropped.
fn input() -> mpsc::Receiver<Event> {
    let (sender, events) = mpsc::channel(16);
    let read = move || -> io::Result<()> {
        while !sender.is_closed() {
            if event::poll(FRAME)?
                && let event = event::read()?
                && !matches!(event, Event::Key(key) if key.kind == KeyEventKind::Release)
                && sender.blocking_send(event).is_err()
            {
                return Ok(());
            }
        }
        Ok(())
    };
    drop(spawn_blocking(read));
    events
}
