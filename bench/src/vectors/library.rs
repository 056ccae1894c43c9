//! Measures hnswlib inside a process of Python.

use super::dataset::{NEIGHBORS, QUERIES};
use super::{Engine, Point, WIDTHS};
use crate::error::BenchError;
use crate::server::{SERVER_CORE, pinned};
use std::path::Path;

pub(super) fn measure(python: &Path, file: &Path, rounds: u32) -> Result<Engine, BenchError> {
    let numbers = [QUERIES, NEIGHBORS, rounds as usize].into_iter().chain(WIDTHS);
    let output = pinned(python, SERVER_CORE)
        .args(["-c", include_str!("library.py")])
        .arg(file)
        .args(numbers.map(|number| number.to_string()))
        .output()
        .map_err(BenchError::io(format!("starting {}", python.display())))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let metrics: Vec<f64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    match metrics.split_first() {
        Some((&build_seconds, points)) if points.len() == 2 * WIDTHS.len() => Ok(Engine {
            name: "hnswlib".to_owned(),
            build_seconds,
            bytes_per_vector: None,
            points: points.as_chunks().0.iter().map(|&[recall, cpu_us]| Point { recall, cpu_us }).collect(),
            filtered: None,
        }),
        _ => Err(BenchError::Failed(format!("hnswlib: {}", String::from_utf8_lossy(&output.stderr)))),
    }
}
