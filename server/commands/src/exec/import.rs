//! Runs the commands received from the source node of an atomic slot migration.

use super::{BatchContext, ClientReplyBuffer, ExecutionOutcome, Executor, Invocation, ThreadCapabilities};
use config::Settings;
use migration::{ApplyResult, CommandApplier, MigrationService};
use node::Server;
use os::clock;
use protocol::{Argv, Slot};
use session::{ExclusiveAccess, IoThreadMessage, Session};
use std::sync::Arc;

/// Applies the commands of a slot import. Dropping it closes the source's connection.
pub(crate) struct SlotImportApplier {
    executor: Executor,
    batch: BatchContext,
    session: Session,
    replies: ClientReplyBuffer,
}

impl SlotImportApplier {
    /// Creates an importer. `client` is the session of the source node's connection.
    pub(crate) fn new(
        server: Arc<Server>,
        migrations: &MigrationService,
        client: &Session,
    ) -> SlotImportApplier {
        let session = client.for_import(clock::now_ms());
        let batch = BatchContext::begin(&server);
        SlotImportApplier {
            executor: Executor::with_stats(migrations.borrow_stats(), server, os::random::seed()),
            batch,
            session,
            replies: ClientReplyBuffer::default(),
        }
    }
}

impl CommandApplier for SlotImportApplier {
    fn begin_batch(&mut self) {
        self.batch = BatchContext::begin(&self.executor.server);
        // Suppress keyspace notifications: the keys are only moving, not changing.
        if self.batch.settings.notify != Default::default() {
            self.batch.settings =
                Arc::new(Settings { notify: Default::default(), ..Settings::clone(&self.batch.settings) });
        }
        self.executor.start_batch();
    }

    fn apply(
        &mut self,
        argv: Argv<'_>,
        slot: Option<Slot>,
        exclusive: Option<&mut dyn ExclusiveAccess>,
    ) -> ApplyResult {
        self.replies.bytes.clear();
        let invocation = Invocation { argv, slot, large: None };
        let access = ThreadCapabilities { exclusive, busy_server: None };
        match self.executor.execute(
            &mut self.batch,
            &mut self.session,
            &invocation,
            access,
            &mut self.replies,
        ) {
            ExecutionOutcome::Done => {
                self.session.take_failures(0).first().map_or(ApplyResult::Done, |failure| {
                    ApplyResult::Failed(failure.error.as_bytes().to_vec())
                })
            }
            ExecutionOutcome::NeedsExclusive => ApplyResult::NeedsExclusive,
            _ => ApplyResult::Failed(b"it cannot run at once".to_vec()),
        }
    }

    fn select_first_db(&mut self) {
        self.session.select(0);
    }

    fn follow_valkey(&mut self) {
        self.session.set_json_writer(self.executor.server.replication.stock_writer(true));
    }

    fn end_batch(&mut self) {
        self.executor.end_batch();
    }
}

impl Drop for SlotImportApplier {
    fn drop(&mut self) {
        let client = self.session.id();
        let Executor { server, stats, .. } = &self.executor;
        server.mailboxes.post_all(|| IoThreadMessage::Kill { client });
        if let Some(migrations) = &server.migrations {
            migrations.return_stats(stats.clone());
        }
    }
}
