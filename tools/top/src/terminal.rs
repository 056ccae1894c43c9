//! Sets up and restores the terminal.

use ratatui::backend::CrosstermBackend;
use ratatui::buffer::Buffer;
use ratatui::crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use ratatui::crossterm::{cursor, execute, style};
use std::io::{self, Stdout};
use std::mem::ManuallyDrop;

/// A guard that keeps the terminal in raw mode and on the alternate screen until it is dropped.
pub(crate) struct TerminalGuard {
    /// Never dropped, because ratatui's destructor tries to show the cursor and panics if the terminal is gone.
    inner: ManuallyDrop<ratatui::Terminal<CrosstermBackend<Stdout>>>,
}

impl TerminalGuard {
    pub(crate) fn take() -> io::Result<TerminalGuard> {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            default_hook(panic);
            // Exit, or the other threads would keep drawing.
            std::process::exit(101);
        }));
        let inner = ManuallyDrop::new(ratatui::Terminal::new(CrosstermBackend::new(io::stdout()))?);
        let mut terminal = TerminalGuard { inner };
        terminal.enter()?;
        Ok(terminal)
    }

    /// Enters raw mode and the alternate screen, and forces a full redraw. Also called on resume, because the shell may
    /// have reset the terminal modes while the process was suspended.
    pub(crate) fn enter(&mut self) -> io::Result<()> {
        terminal::disable_raw_mode()?;
        terminal::enable_raw_mode()?;
        execute!(io::stdout(), EnterAlternateScreen, Clear(ClearType::All))?;
        // ratatui draws only the cells that differ from the previous frame. Clear its copy of that frame, because the
        // screen is now blank.
        self.inner.swap_buffers();
        Ok(())
    }

    pub(crate) fn draw(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        self.inner.draw(|frame| draw(frame.buffer_mut())).map(drop)
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal. Errors are ignored, because the terminal may have been closed.
pub(crate) fn restore() {
    let _ = execute!(io::stdout(), style::ResetColor, LeaveAlternateScreen, cursor::Show);
    let _ = terminal::disable_raw_mode();
}
