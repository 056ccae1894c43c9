//! Carries cjson settings over from one script run to the next, across threads. Each run works on a private copy.

use lua::extensions::CjsonSettings;
use parking_lot::Mutex;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The settings shared by all threads, as the most recent run left them.
#[derive(Default)]
pub(crate) struct SharedCjsonSettings {
    settings: Mutex<CjsonSettings>,
    /// Incremented on each change, while `settings` is locked.
    version: AtomicU64,
}

impl SharedCjsonSettings {
    /// Restores the defaults.
    pub(crate) fn reset(&self) {
        self.store(&CjsonSettings::default());
    }

    fn store(&self, changed: &CjsonSettings) {
        let settings = self.settings.lock();
        settings.assign(changed);
        self.version.fetch_add(1, Relaxed);
    }
}

/// The settings of one Lua state.
pub(crate) struct LocalCjsonSettings {
    in_use: Rc<CjsonSettings>,
    /// The shared settings as they were last read, and their version.
    known: CjsonSettings,
    version: u64,
}

impl From<Rc<CjsonSettings>> for LocalCjsonSettings {
    fn from(in_use: Rc<CjsonSettings>) -> LocalCjsonSettings {
        LocalCjsonSettings { in_use, known: CjsonSettings::default(), version: 0 }
    }
}

impl LocalCjsonSettings {
    /// Picks up changes to the shared settings. Call this before each run.
    #[inline]
    pub(crate) fn catch_up(&mut self, common: &SharedCjsonSettings) {
        if common.version.load(Relaxed) != self.version {
            let settings = common.settings.lock();
            (self.known, self.version) = (settings.clone(), common.version.load(Relaxed));
            self.in_use.assign(&self.known);
        }
    }

    /// Publishes any changes that the script made. Call this after each run.
    #[inline]
    pub(crate) fn share_changes(&self, common: &SharedCjsonSettings) {
        if *self.in_use != self.known {
            common.store(&self.in_use);
        }
    }
}
