//! The parameters of a VECTOR field.

use super::FieldKind;
use crate::arguments::{ArgCursor, keyword};
use crate::error::Error;
use crate::limits;
use crate::vector::{DistanceMetric, ElementType, HnswParams, VectorSpace};

const COMPRESSIONS: [&str; 7] =
    ["NO_COMPRESSION", "LVQ8", "LVQ4", "LVQ4x4", "LVQ4x8", "LeanVec4x8", "LeanVec8x8"];

/// SVS-VAMANA parameters, kept for FT.INFO. The field actually uses an HNSW graph of uncompressed vectors.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct VamanaParams {
    pub max_degree: usize,
    pub compression: &'static str,
    pub training_threshold: Option<usize>,
    pub reduced_dimensions: Option<usize>,
}

pub(super) fn parse(cursor: &mut ArgCursor<'_>) -> Result<(FieldKind, Option<VamanaParams>), Error> {
    let algorithm = cursor.one_of("the vector algorithm", &["FLAT", "HNSW", "SVS-VAMANA"], |name| name)?;
    let mut hnsw = HnswParams::default();
    let mut vamana = VamanaParams {
        max_degree: 2 * hnsw.m,
        compression: COMPRESSIONS[0],
        training_threshold: None,
        reduced_dimensions: None,
    };
    let mut cursor = ArgCursor(cursor.list("vector similarity number of parameters")?);
    let mut element = None;
    let mut dimensions = None;
    let mut metric = None;
    while let Some(parameter) = cursor.next() {
        match (keyword(parameter).as_str(), algorithm) {
            ("TYPE", _) => element = Some(cursor.one_of("TYPE", &ElementType::ALL, ElementType::name)?),
            ("DISTANCE_METRIC", _) => {
                metric =
                    Some(cursor.one_of("DISTANCE_METRIC", &DistanceMetric::ALL, DistanceMetric::name)?);
            }
            ("DIM", _) => dimensions = Some(cursor.count_in("DIM", 1..=limits::DIMENSIONS)?),
            // These allocation hints are ignored.
            ("INITIAL_CAP", _) => _ = cursor.count("INITIAL_CAP")?,
            ("BLOCK_SIZE", _) => _ = cursor.count("BLOCK_SIZE")?,
            ("M", "HNSW") => hnsw.m = cursor.count_in("M", 2..=limits::LINKS)?,
            ("EF_CONSTRUCTION", "HNSW") | ("CONSTRUCTION_WINDOW_SIZE", "SVS-VAMANA") => {
                hnsw.ef_construction = cursor.count_in("EF_CONSTRUCTION", 1..=usize::MAX)?;
            }
            ("EF_RUNTIME", "HNSW") | ("SEARCH_WINDOW_SIZE", "SVS-VAMANA") => {
                hnsw.ef_runtime = cursor.count_in("EF_RUNTIME", 1..=usize::MAX)?
            }
            ("EPSILON", "HNSW" | "SVS-VAMANA") => {
                hnsw.epsilon = cursor.number_in("EPSILON", 0.0..=f64::MAX)?
            }
            ("GRAPH_MAX_DEGREE", "SVS-VAMANA") => {
                vamana.max_degree = cursor.count_in("GRAPH_MAX_DEGREE", 1..=2 * limits::LINKS)?;
                hnsw.m = (vamana.max_degree / 2).max(2);
            }
            ("COMPRESSION", "SVS-VAMANA") => {
                vamana.compression = cursor.one_of("COMPRESSION", &COMPRESSIONS, |name| name)?
            }
            ("TRAINING_THRESHOLD", "SVS-VAMANA") => {
                vamana.training_threshold = Some(cursor.count("TRAINING_THRESHOLD")?)
            }
            ("REDUCE", "SVS-VAMANA") => vamana.reduced_dimensions = Some(cursor.count("REDUCE")?),
            _ => return Err(Error::VectorParameter(algorithm, parameter.into())),
        }
    }
    let missing = |parameter| Error::MissingVectorParameter(algorithm, parameter);
    let space = VectorSpace {
        element: element.ok_or(missing("TYPE"))?,
        dimensions: dimensions.ok_or(missing("DIM"))?,
        metric: metric.ok_or(missing("DISTANCE_METRIC"))?,
    };
    let hnsw = (algorithm != "FLAT").then_some(hnsw);
    Ok((FieldKind::Vector { space, hnsw }, (algorithm == "SVS-VAMANA").then_some(vamana)))
}
