//! The live view: takes over the terminal, gives it back however the program ends, and brings keys and reports to the
//! state.

use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::pin::pin;
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use crossterm::event::{self, Event, KeyEventKind};
use crossterm::execute;
use crossterm::terminal::{EnterAlternateScreen, enable_raw_mode};
use ratatui::DefaultTerminal;
use tokio::sync::{mpsc, watch};

use super::reporter::Reporter;
use super::screen;
use super::state::{Deed, State};
use crate::nsctl::platform;

/// Number of reports that may wait for the view.
const REPORT_COUNT_MAX: usize = 4;

/// Number of keys that may wait for the view, such as those of a text that is pasted.
const EVENT_COUNT_MAX: usize = 64;

/// Interval at which the view is drawn although nothing happened, because it shows times.
const TICK: Duration = Duration::from_secs(1);

/// Maximum length of a text for the clipboard in bytes. Terminals ignore longer ones.
const CLIPBOARD_LEN_MAX: usize = 50_000;

/// Shows `state` until the user or a signal ends it.
///
/// # Errors
/// Those of the terminal.
pub(super) async fn show(
    mut state: State,
    reporter: Reporter,
    interval: Duration,
) -> io::Result<()> {
    let (interrupted, gone) = (platform::interruption()?, platform::end_of_terminal()?);
    let mut continued = platform::Continued::listen()?;
    let mut stop = pin!(async {
        tokio::select! {
            () = interrupted => {}
            () = gone => {}
        }
    });
    let (wish, wishes) = watch::channel(state.wishes());
    let (sender, mut reports) = mpsc::channel(REPORT_COUNT_MAX);
    let mut reporting = pin!(reporter.run(interval, wishes, sender));
    let mut ticks = tokio::time::interval(TICK);
    let mut screen = Screen::open()?;
    let mut events = read_events()?;
    loop {
        screen.draw(&state)?;
        tokio::select! {
            event = events.recv() => match event {
                Some(Ok(Event::Key(key))) if key.kind != KeyEventKind::Release => {
                    if let Some(deed) = state.press(key)
                        && screen.carry_out(deed, &mut state)?
                    {
                        return Ok(());
                    }
                    wish.send_if_modified(|current| {
                        let new = state.wishes();
                        let is_new = *current != new;
                        *current = new;
                        is_new
                    });
                }
                // A new size; the next drawing adapts to it.
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error),
                None => return Ok(()),
            },
            Some(report) = reports.recv() => state.take(report, Instant::now()),
            () = continued.next() => screen.reopen()?,
            _ = ticks.tick() => {}
            () = &mut stop => return Ok(()),
            () = &mut reporting => return Ok(()),
        }
    }
}

/// Reads keys on a thread of its own. Once the terminal is gone, `crossterm` reads again and again without a pause.
/// There it blocks neither signals nor the next drawing, either of which then ends the program.
fn read_events() -> io::Result<mpsc::Receiver<io::Result<Event>>> {
    let (sender, events) = mpsc::channel(EVENT_COUNT_MAX);
    thread::Builder::new().spawn(move || {
        loop {
            let event = event::read();
            let is_last = event.is_err();
            if sender.blocking_send(event).is_err() || is_last {
                return;
            }
        }
    })?;
    Ok(events)
}

/// The terminal while it belongs to the view. A panic gives it back as well, before its message is printed.
struct Screen {
    /// Is never dropped: when a terminal is gone, its drop would report that to the same terminal, and panic.
    terminal: ManuallyDrop<DefaultTerminal>,
}

impl Screen {
    fn open() -> io::Result<Self> {
        match ratatui::try_init() {
            Ok(terminal) => Ok(Self {
                terminal: ManuallyDrop::new(terminal),
            }),
            Err(error) => {
                give_back();
                Err(error)
            }
        }
    }

    fn draw(&mut self, state: &State) -> io::Result<()> {
        let draw = |frame: &mut ratatui::Frame<'_>| {
            if let Some(place) = screen::draw(state, Instant::now(), frame.buffer_mut()) {
                frame.set_cursor_position(place);
            }
        };
        self.terminal.draw(draw).map(drop)
    }

    /// Carries out what a key asks for. Returns true if the view ends.
    fn carry_out(&mut self, deed: Deed, state: &mut State) -> io::Result<bool> {
        match deed {
            Deed::Quit => return Ok(true),
            Deed::Copy(text) => state.notice = Some(copy(&text)?.to_owned()),
            Deed::Redraw => self.redraw()?,
            Deed::Suspend => {
                give_back();
                self.terminal.show_cursor()?;
                platform::suspend()?;
                self.reopen()?;
            }
        }
        Ok(false)
    }

    /// Takes the terminal over again after the process was stopped.
    fn reopen(&mut self) -> io::Result<()> {
        // The shell may have changed the mode, and a mode that counts as raw would not be set again.
        give_back();
        enable_raw_mode()?;
        execute!(io::stdout(), EnterAlternateScreen)?;
        self.redraw()
    }

    /// Makes the next drawing a complete one. (`Terminal::clear` would ask the terminal for its cursor and wait.)
    fn redraw(&mut self) -> io::Result<()> {
        let size = self.terminal.size()?;
        self.terminal.resize(size.into())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        give_back();
        let _ = self.terminal.show_cursor();
    }
}

/// Leaves the terminal as it was. If it is gone, there is nothing to leave.
fn give_back() {
    let _ = ratatui::try_restore();
}

/// Sends a text to the clipboard of the terminal, and returns what the user is told. Nothing of the text can end the
/// escape sequence, because it is encoded.
fn copy(text: &str) -> io::Result<&'static str> {
    if text.len() > CLIPBOARD_LEN_MAX {
        return Ok("this URI is too long for the clipboard");
    }
    let mut out = io::stdout().lock();
    write!(out, "\x1b]52;c;{}\x07", BASE64_STANDARD.encode(text))?;
    out.flush()?;
    Ok("URI copied, if this terminal lets programs copy (OSC 52)")
}
