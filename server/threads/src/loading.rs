//! Whether a dataset is being loaded.

use crate::gate::ExclusiveProof;
use crossbeam_utils::atomic::AtomicCell;
use std::marker::PhantomData;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LoadingMode {
    No,
    /// A load is in progress, and most commands fail with LOADING. The server starts in this state.
    #[default]
    Alone,
    /// A load is in progress, and clients are served from the old dataset (`async_loading`).
    Beside,
}

/// Proof that no command is using the dataset: this thread either has exclusive access, or is loading the dataset while
/// commands fail with LOADING.
pub struct SoleAccessProof<'a>(PhantomData<ExclusiveProof<'a>>);

impl<'a> From<ExclusiveProof<'a>> for SoleAccessProof<'a> {
    fn from(_: ExclusiveProof<'a>) -> SoleAccessProof<'a> {
        SoleAccessProof(PhantomData)
    }
}

/// The loading state, shared by all threads.
#[derive(Default)]
pub struct LoadState(AtomicCell<LoadingMode>);

impl LoadState {
    /// Makes commands fail with LOADING, so that the caller can change the dataset without exclusive access.
    pub fn begin_alone(&self, _: ExclusiveProof<'_>) -> SoleAccessProof<'_> {
        self.0.store(LoadingMode::Alone);
        SoleAccessProof(PhantomData)
    }

    /// Records that a replacement dataset is being loaded while the old one stays in memory. If `is_served` is true,
    /// clients can keep reading the old dataset.
    pub fn begin_second(&self, _: ExclusiveProof<'_>, is_served: bool) {
        self.0.store(if is_served { LoadingMode::Beside } else { LoadingMode::Alone });
    }

    /// Lets commands run again, consuming the proof returned by [`LoadState::begin_alone`].
    pub fn end_alone(&self, proof: ExclusiveProof<'_>, _: SoleAccessProof<'_>) {
        self.end(proof);
    }

    /// Lets commands run again.
    pub fn end(&self, _: ExclusiveProof<'_>) {
        self.0.store(LoadingMode::No);
    }

    pub fn get(&self) -> LoadingMode {
        self.0.load()
    }

    /// Whether most commands fail with LOADING.
    pub fn is_alone(&self) -> bool {
        self.get() == LoadingMode::Alone
    }
}
