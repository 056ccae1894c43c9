//! CLIENT TRACKING: the options of one client.

/// The options of CLIENT TRACKING.
#[derive(Clone, Default)]
pub struct TrackingOptions {
    pub is_broadcast: bool,
    pub opt: Option<CachingMode>,
    /// NOLOOP: do not notify this client of its own writes.
    pub no_loop: bool,
    /// REDIRECT: the ID and IO thread of the client that receives the invalidation messages.
    pub redirect: Option<(u64, usize)>,
    pub is_redirect_broken: bool,
    /// CLIENT CACHING was called and applies to the next command.
    pub caching: bool,
    pub prefixes: Vec<Box<[u8]>>,
}

/// OPTIN or OPTOUT: whether CLIENT CACHING includes or excludes the keys of the next command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CachingMode {
    In,
    Out,
}

impl TrackingOptions {
    /// Whether the keys read by the current command must be tracked.
    pub fn remembers(&self) -> bool {
        let is_wanted = match self.opt {
            Some(CachingMode::In) => self.caching,
            Some(CachingMode::Out) => !self.caching,
            None => true,
        };
        is_wanted && !self.is_broadcast
    }

    /// Clears CLIENT CACHING after one command or one transaction. CLIENT subcommands (`is_of_client`) leave it in
    /// effect.
    pub(crate) fn end_command(&mut self, is_queueing: bool, is_of_client: bool) {
        self.caching &= is_queueing || is_of_client;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caching_applies_to_one_command_or_one_transaction() {
        let mut options = TrackingOptions { opt: Some(CachingMode::In), ..TrackingOptions::default() };
        assert!(!options.remembers());
        options.caching = true;
        options.end_command(false, true);
        assert!(options.remembers(), "the next command");
        options.end_command(true, false);
        assert!(options.remembers(), "a transaction is being queued");
        options.end_command(false, false);
        assert!(!options.remembers());
    }
}
