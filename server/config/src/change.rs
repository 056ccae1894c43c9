//! Changes to some rows of the running configuration. A change parses, compares and converts only those rows.

use crate::value::ParamValue;
use crate::{ApplyAction, Config, ImpliedValues, PARAMS, Settings, clamp, is_ignored, no_effect_warning};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use threads::ExclusiveProof;

/// New values that are not in effect yet.
pub struct ConfigChange<'c> {
    config: &'c Config,
    /// The rows whose new values differ from the current ones.
    rows: Vec<(usize, ParamValue)>,
    implied: ImpliedValues,
    settings: OnceCell<Arc<Settings>>,
}

impl Config {
    /// Begins a change. Requires: exclusive access until it is installed.
    pub fn change(&self) -> ConfigChange<'_> {
        let implied = self.values.lock().implied;
        ConfigChange { config: self, rows: Vec::new(), implied, settings: OnceCell::new() }
    }
}

impl<'c> ConfigChange<'c> {
    /// Parses `words` as the new value of `row`. On failure, the error message describes the allowed values.
    pub fn set(&mut self, row: usize, words: &[String]) -> Result<(), String> {
        let current = self.config.values.lock().rows[row].clone();
        let mut value = PARAMS[row].parse(words, &current)?;
        clamp(&PARAMS[row], &mut value);
        self.rows.retain(|&(other, _)| other != row);
        if value != current {
            self.rows.push((row, value));
        }
        self.implied.note_set(row);
        self.settings.take();
        Ok(())
    }

    /// Whether installing this would change nothing.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.implied == self.config.values.lock().implied
    }

    /// Whether a parameter gets another value.
    pub fn changes(&self, name: &str) -> bool {
        self.rows.iter().any(|&(row, _)| PARAMS[row].name == name)
    }

    /// Returns the actions needed to apply the new values.
    pub fn reactions(&self) -> BTreeSet<ApplyAction> {
        let mut reactions = BTreeSet::new();
        if self.is_empty() {
            return reactions;
        }
        self.rows.iter().for_each(|&(row, _)| reactions.extend(PARAMS[row].on_change));
        // The journal depends on several directives, and on whether `appendonly` is set at all.
        let (old, new) = (self.config.settings(), self.settings());
        if (old.journal, &old.dbfilename) != (new.journal, &new.dbfilename) {
            reactions.insert(ApplyAction::SwitchAof);
        }
        reactions
    }

    /// Returns a warning that names the directives whose new values have no effect.
    pub fn warning_of_ignored(&self) -> Option<String> {
        let ignored = self.rows.iter().filter(|(row, value)| is_ignored(*row, value));
        no_effect_warning(&Vec::from_iter(ignored.map(|&(row, _)| PARAMS[row].name)))
    }

    /// Returns the settings with the new values.
    pub fn settings(&self) -> &Arc<Settings> {
        self.settings.get_or_init(|| {
            let mut settings = Settings::clone(&self.config.settings());
            self.rows.iter().for_each(|(row, value)| Settings::SETTERS[*row](&mut settings, value));
            settings.complete(self.implied);
            Arc::new(settings)
        })
    }

    /// Puts the new values into effect. Returns the new settings, and the change that restores the old values.
    pub fn install(mut self, _: ExclusiveProof<'_>) -> (Arc<Settings>, ConfigChange<'c>) {
        let settings = self.settings().clone();
        let mut values = self.config.values.lock();
        self.rows.iter_mut().for_each(|(row, value)| mem::swap(value, &mut values.rows[*row]));
        mem::swap(&mut self.implied, &mut values.implied);
        self.config.settings.store(settings.clone());
        self.settings.take();
        (settings, self)
    }
}
