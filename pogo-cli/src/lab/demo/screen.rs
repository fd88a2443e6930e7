//! Demo output: JSON lines, plain text or a live table.

use std::{
    env,
    io::{self, IsTerminal, Write},
    time::Duration,
};

use crossterm::{
    cursor::{Hide, MoveTo, Show},
    execute, queue,
    style::Print,
    terminal::{
        BeginSynchronizedUpdate, Clear, ClearType, EndSynchronizedUpdate, EnterAlternateScreen,
        LeaveAlternateScreen, size,
    },
};

use super::{
    event::Event,
    styled_line::Line,
    view::{Frame, View, clock},
};

/// The output mode of the demo.
#[derive(Debug)]
pub(crate) enum Screen {
    /// One JSON object per event.
    Json,
    /// One line of text per event, for pipes and log files.
    Lines,
    /// A table that is redrawn in place.
    Table(Table),
}

impl Screen {
    /// Selects the output mode. The live table requires a terminal.
    ///
    /// # Errors
    /// Fails if the terminal cannot be set up.
    pub(crate) fn open(json: bool) -> io::Result<Self> {
        if json {
            Ok(Self::Json)
        } else if io::stdout().is_terminal() && env::var_os("TERM").is_none_or(|t| t != "dumb") {
            Table::open().map(Self::Table)
        } else {
            Ok(Self::Lines)
        }
    }

    /// Prints an event. In table mode, the next redraw shows it instead.
    ///
    /// # Errors
    /// Fails if writing to stdout fails.
    pub(crate) fn emit(&self, at: Duration, event: &Event) -> io::Result<()> {
        let mut out = io::stdout().lock();
        match self {
            _ if matches!(event, Event::Restarting(_)) => Ok(()),
            Self::Json if matches!(event, Event::Up(_)) => Ok(()),
            Self::Json => {
                serde_json::to_writer(&mut out, event)?;
                writeln!(out)?;
                out.flush()
            }
            Self::Lines => writeln!(out, "{}  {event}", clock(at)),
            Self::Table(_) => Ok(()),
        }
    }

    /// Redraws the table. Does nothing in the other modes.
    ///
    /// # Errors
    /// Fails if writing to the terminal fails.
    pub(crate) fn draw(&self, view: &View, frame: impl FnOnce() -> Frame) -> io::Result<()> {
        match self {
            Self::Json | Self::Lines => Ok(()),
            Self::Table(table) => table.draw(view, &frame()),
        }
    }

    /// Restores the terminal and switches from the table to plain lines.
    pub(crate) fn close(self) -> Self {
        match self {
            Self::Json => Self::Json,
            Self::Lines | Self::Table(_) => Self::Lines,
        }
    }
}

/// The terminal's alternate screen. Dropping this restores the main screen.
#[derive(Debug)]
pub(crate) struct Table {
    colour: bool,
}

impl Table {
    fn open() -> io::Result<Self> {
        // An empty value counts as unset: https://no-color.org.
        let colour = env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let table = Self { colour };
        execute!(io::stdout(), EnterAlternateScreen, Hide, Clear(ClearType::All))?;
        Ok(table)
    }

    fn draw(&self, view: &View, frame: &Frame) -> io::Result<()> {
        let (width, height) = size().unwrap_or((80, 24));
        let lines = view.lines(frame, usize::from(height));
        let mut out = io::stdout().lock();
        queue!(out, BeginSynchronizedUpdate)?;
        for (row, line) in (0..height).zip(&lines) {
            self.draw_line(&mut out, row, line, usize::from(width))?;
        }
        queue!(out, Clear(ClearType::FromCursorDown), EndSynchronizedUpdate)?;
        out.flush()
    }

    fn draw_line(
        &self,
        out: &mut impl Write,
        row: u16,
        line: &Line,
        width: usize,
    ) -> io::Result<()> {
        let text = line.render(width, self.colour);
        queue!(out, MoveTo(0, row), Print(text), Clear(ClearType::UntilNewLine))
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        // A closed terminal does not need restoring.
        drop(execute!(io::stdout(), Show, LeaveAlternateScreen));
    }
}
