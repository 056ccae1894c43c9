//! Tests of the engine through its public interface.

mod support;
mod definitions;
mod highlighting;
mod expressions;
mod loading;
mod queries;
mod replies;
mod scan;
mod scores;
mod segments;
mod vectors;
