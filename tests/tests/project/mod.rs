//! The source and the manual themselves.

mod architecture;
mod build;
mod docs;
mod layers;
mod platform;
mod reference;
mod workspace;
