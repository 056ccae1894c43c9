//! The event loop, which redraws the screen after each poll, key press and signal.

use crate::app::{App, KeyPressAction};
use crate::screen;
use crate::terminal::{self, TerminalGuard};
use admin::TopArgs;
use ratatui::crossterm::event::{self, Event};
use signal_hook::consts::{SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::thread;
use std::time::Duration;
use survey::{DeploymentOverview, DeploymentSurvey, DetailSelection};

/// The channel capacity. If the terminal stops accepting output, senders block once the channel is full.
const MESSAGES_MAX: usize = 4;

enum UiEvent {
    /// An overview, and the request that it answers.
    Polled(Box<DeploymentOverview>, DetailSelection),
    Input(io::Result<Event>),
    Signal(i32),
}

/// A request to poll immediately.
enum PollRequest {
    With(DetailSelection),
    TrackKeys,
}

pub(crate) fn run(
    args: &TopArgs,
    survey: DeploymentSurvey,
    first: DeploymentOverview,
    timeout: Duration,
) -> io::Result<()> {
    let mut app = App::new(args.node.to_string(), args.view, first);
    let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let (sender, messages) = mpsc::sync_channel(MESSAGES_MAX);
    let (polls, wanted_polls) = mpsc::channel();
    forward_signals(sender.clone())?;
    let mut terminal = TerminalGuard::take()?;
    forward_input(sender.clone())?;
    let poller = Poller { survey, request: app.request(), interval: args.interval, timeout };
    thread::Builder::new().name("poller".into()).spawn(move || poller.run(&wanted_polls, &sender))?;
    loop {
        terminal.draw(|buffer| screen::draw(&mut app, buffer, has_colours))?;
        let Ok(message) = messages.recv() else { return Ok(()) };
        match message {
            UiEvent::Polled(overview, request) if request == app.request() => app.show(*overview),
            UiEvent::Polled(..) => {}
            UiEvent::Signal(SIGCONT) => terminal.enter()?,
            UiEvent::Signal(signal) => obey(signal, &mut terminal)?,
            UiEvent::Input(event) => match react(&mut app, event?, &polls) {
                Some(KeyPressAction::Quit) => return Ok(()),
                Some(KeyPressAction::Suspend) => obey(SIGTSTP, &mut terminal)?,
                Some(KeyPressAction::Repaint) => terminal.enter()?,
                Some(KeyPressAction::TrackKeys) => drop(polls.send(PollRequest::TrackKeys)),
                None => {}
            },
        }
    }
}

fn react(app: &mut App, event: Event, polls: &Sender<PollRequest>) -> Option<KeyPressAction> {
    let Event::Key(key) = event else { return None };
    let before = app.request();
    let action = app.press(key);
    if app.request() != before {
        // The poller runs until the process exits, so this send cannot fail.
        let _ = polls.send(PollRequest::With(app.request()));
    }
    action
}

/// Restores the terminal and runs the signal's default action, which terminates or suspends the process. Sets up the
/// terminal again on resume.
fn obey(signal: i32, terminal: &mut TerminalGuard) -> io::Result<()> {
    terminal::restore();
    emulate_default_handler(signal)?;
    terminal.enter()
}

fn forward_signals(sender: SyncSender<UiEvent>) -> io::Result<()> {
    let mut signals =
        Signals::new([SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGALRM, SIGUSR1, SIGUSR2, SIGTSTP, SIGCONT])?;
    let forward = move || signals.forever().try_for_each(|signal| sender.send(UiEvent::Signal(signal)).ok());
    thread::Builder::new().name("signals".into()).spawn(forward).map(drop)
}

fn forward_input(sender: SyncSender<UiEvent>) -> io::Result<()> {
    let forward = move || while sender.send(UiEvent::Input(event::read())).is_ok() {};
    thread::Builder::new().name("keyboard".into()).spawn(forward).map(drop)
}

struct Poller {
    survey: DeploymentSurvey,
    request: DetailSelection,
    interval: Duration,
    timeout: Duration,
}

impl Poller {
    fn run(mut self, polls: &Receiver<PollRequest>, sender: &SyncSender<UiEvent>) {
        // Rates need two polls, so run the second poll within one second even if the interval is longer.
        let soon = self.interval.min(Duration::from_secs(1));
        let mut pause = soon;
        loop {
            pause = match polls.recv_timeout(pause) {
                Ok(poll) => {
                    [poll].into_iter().chain(polls.try_iter()).for_each(|poll| self.prepare(poll));
                    soon
                }
                Err(RecvTimeoutError::Timeout) => self.interval,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let overview = Box::new(self.survey.poll(&self.request, self.timeout));
            if sender.send(UiEvent::Polled(overview, self.request.clone())).is_err() {
                return;
            }
        }
    }

    fn prepare(&mut self, poll: PollRequest) {
        match poll {
            PollRequest::With(request) => self.request = request,
            PollRequest::TrackKeys => self.survey.start_key_tracking(),
        }
    }
}
