//! Full-screen terminal output, with the terminal restored afterwards. This is the only file that draws on the
//! terminal; all other output goes through `render.rs`.

use super::frame::{LineTone, ScreenLine};
use crate::exit::Failure;
use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use crossterm::style::{Attribute, Color, Print, ResetColor, SetAttribute, SetForegroundColor};
use crossterm::terminal::{
    Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use crossterm::{execute, queue};
use std::io::{self, Write};
use tokio::sync::mpsc;

/// Capacity of the input queue: more keys than a user presses between two frames.
const KEYS_MAX: usize = 64;

/// The terminal in full-screen mode.
pub struct Screen {
    keys: mpsc::Receiver<UserInput>,
    has_colours: bool,
}

/// An input event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserInput {
    Quit,
    /// Any other key, or a resize.
    Other,
}

/// Columns and lines, if there is a terminal.
pub fn size() -> Option<(u16, u16)> {
    crossterm::terminal::size().ok().filter(|(width, _)| *width > 0)
}

impl Screen {
    pub fn open() -> Result<Self, Failure> {
        let (pressed, keys) = mpsc::channel(KEYS_MAX);
        // Create the `Screen` first, so that dropping it restores the terminal if a later step fails.
        let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let screen = Self { keys, has_colours };
        enable_raw_mode().map_err(|error| unusable(&error))?;
        execute!(io::stdout(), EnterAlternateScreen, Hide).map_err(|error| unusable(&error))?;
        // `event::read` cannot be interrupted, so the thread runs until the program exits.
        std::thread::spawn(move || {
            while let Ok(event) = event::read() {
                if pressed.blocking_send(meaning(&event)).is_err() {
                    return;
                }
            }
        });
        Ok(screen)
    }

    /// Waits for input. A closed terminal counts as quitting.
    pub async fn pressed(&mut self) -> UserInput {
        self.keys.recv().await.unwrap_or(UserInput::Quit)
    }

    /// Builds a frame for the terminal's current size and draws it.
    pub fn draw(&self, frame: impl FnOnce(usize, usize) -> Vec<ScreenLine>) -> Result<(), Failure> {
        let (width, height) = size().unwrap_or((80, 24));
        let lines = frame(usize::from(width), usize::from(height));
        self.write(&lines).map_err(|error| unusable(&error))
    }

    fn write(&self, lines: &[ScreenLine]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        for (place, line) in (0..).zip(lines) {
            queue!(out, MoveTo(0, place))?;
            match line.tone {
                LineTone::Plain => {}
                LineTone::Title => queue!(out, SetAttribute(Attribute::Bold))?,
                LineTone::Good if self.has_colours => queue!(out, SetForegroundColor(Color::Green))?,
                LineTone::Bad if self.has_colours => queue!(out, SetForegroundColor(Color::Red))?,
                LineTone::Good | LineTone::Bad => {}
            }
            queue!(out, Print(&line.text), SetAttribute(Attribute::Reset))?;
            if self.has_colours {
                queue!(out, ResetColor)?;
            }
            queue!(out, Clear(ClearType::UntilNewLine))?;
        }
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        let _ = execute!(io::stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}

/// Maps a terminal event to user input. In raw mode Ctrl-C arrives as an ordinary key.
fn meaning(event: &Event) -> UserInput {
    match event {
        Event::Key(KeyEvent { code, modifiers, kind: KeyEventKind::Press, .. }) => match code {
            KeyCode::Char('q') | KeyCode::Esc => UserInput::Quit,
            KeyCode::Char('c' | 'd') if modifiers.contains(KeyModifiers::CONTROL) => UserInput::Quit,
            _ => UserInput::Other,
        },
        _ => UserInput::Other,
    }
}

fn unusable(error: &io::Error) -> Failure {
    Failure::local(format!("the terminal cannot be used: {error}")).with_hint("--once prints one frame without it")
}
