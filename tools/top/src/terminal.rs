//! Takes over the terminal, and gives it back.

use ratatui::backend::CrosstermBackend;
use ratatui::buffer::Buffer;
use ratatui::crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use ratatui::crossterm::{cursor, execute, style};
use std::io::{self, Stdout};
use std::mem::ManuallyDrop;

/// The terminal, in raw mode and with the alternate screen, until this is dropped.
pub(crate) struct Terminal {
    /// It would show the cursor when it is dropped, and panic if the terminal is gone.
    inner: ManuallyDrop<ratatui::Terminal<CrosstermBackend<Stdout>>>,
}

impl Terminal {
    pub(crate) fn take() -> io::Result<Terminal> {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            default_hook(panic);
            // The other threads would continue to draw.
            std::process::exit(101);
        }));
        let inner = ManuallyDrop::new(ratatui::Terminal::new(CrosstermBackend::new(io::stdout()))?);
        let mut terminal = Terminal { inner };
        terminal.enter()?;
        Ok(terminal)
    }

    /// Sets the modes, also after a shell has changed them. The next frame is drawn completely.
    pub(crate) fn enter(&mut self) -> io::Result<()> {
        terminal::disable_raw_mode()?;
        terminal::enable_raw_mode()?;
        execute!(io::stdout(), EnterAlternateScreen, Clear(ClearType::All))?;
        // This empties the frame with which the next one is compared.
        self.inner.swap_buffers();
        Ok(())
    }

    pub(crate) fn draw(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        self.inner.draw(|frame| draw(frame.buffer_mut())).map(drop)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Ignores errors, because the terminal may be gone.
pub(crate) fn restore() {
    let _ = execute!(io::stdout(), style::ResetColor, LeaveAlternateScreen, cursor::Show);
    let _ = terminal::disable_raw_mode();
}
