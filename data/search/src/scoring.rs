//! The SCORER formulas. Each term is scored, AND and OR combine the scores, and per-document factors are applied last.

use crate::error::Error;

const K1: f64 = 1.2;
const B: f64 = 0.75;

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Scorer {
    Bm25Std,
    /// BM25STD divided by the highest score. The division happens when the shards' results are merged.
    Bm25Norm,
    Bm25Tanh {
        factor: f64,
    },
    /// Redis' legacy formula, which ignores document length.
    Bm25,
    TfIdf,
    TfIdfDocNorm,
    DisMax,
    DocScore,
    Hamming {
        payload: Vec<u8>,
    },
}

/// The per-document inputs to a scorer. Word counts are multiplied by their field's weight.
pub(crate) struct DocumentStats<'a> {
    /// The document's SCORE_FIELD value, or the index's default SCORE.
    pub score: f64,
    pub length: f64,
    /// The frequency of the document's most frequent word.
    pub max_frequency: f64,
    pub payload: Option<&'a [u8]>,
    /// The divisor that penalizes query words for being far apart in the document. Computed by [`spread`] if the scorer
    /// needs it.
    pub spread: f64,
}

impl Scorer {
    pub(crate) fn named(name: &[u8], tanh_factor: f64, payload: &[u8]) -> Result<Scorer, Error> {
        let tanh = Scorer::Bm25Tanh { factor: tanh_factor };
        let hamming = Scorer::Hamming { payload: payload.to_vec() };
        use Scorer::*;
        let mut all =
            [Bm25Std, Bm25Norm, tanh, Bm25, TfIdf, TfIdfDocNorm, DisMax, DocScore, hamming].into_iter();
        all.find(|own| name.eq_ignore_ascii_case(own.name().as_bytes()))
            .ok_or_else(|| Error::Scorer(name.into()))
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Scorer::Bm25Std => "BM25STD",
            Scorer::Bm25Norm => "BM25STD.NORM",
            Scorer::Bm25Tanh { .. } => "BM25STD.TANH",
            Scorer::Bm25 => "BM25",
            Scorer::TfIdf => "TFIDF",
            Scorer::TfIdfDocNorm => "TFIDF.DOCNORM",
            Scorer::DisMax => "DISMAX",
            Scorer::DocScore => "DOCSCORE",
            Scorer::Hamming { .. } => "HAMMING",
        }
    }

    /// Whether terms are scored with the BM25STD formula.
    #[inline]
    pub(crate) fn is_bm25std(&self) -> bool {
        matches!(self, Scorer::Bm25Std | Scorer::Bm25Norm | Scorer::Bm25Tanh { .. })
    }

    pub(crate) fn needs_spread(&self) -> bool {
        matches!(self, Scorer::Bm25 | Scorer::TfIdf | Scorer::TfIdfDocNorm)
    }

    pub(crate) fn idf(&self, documents: usize, with_term: usize) -> f64 {
        if self.is_bm25std() {
            (1.0 + (documents.saturating_sub(with_term) as f64 + 0.5) / (with_term as f64 + 0.5)).ln()
        } else {
            (1 + (documents + 1) / with_term.max(1)).ilog2().into()
        }
    }

    /// Returns the score of a word or tag. The BM25STD score is 0 if the index contains no text.
    #[inline]
    pub(crate) fn term(&self, idf: f64, frequency: f64, length: f64, mean_length: f64) -> f64 {
        match self {
            Scorer::Bm25Std | Scorer::Bm25Norm | Scorer::Bm25Tanh { .. } if mean_length > 0.0 => {
                idf * frequency * (K1 + 1.0) / (frequency + K1 * (1.0 - B + B * length / mean_length))
            }
            // Round the constant to single precision, to reproduce Redis' scores.
            Scorer::Bm25 => idf * frequency / (frequency + f64::from(K1 as f32) * (0.5 + 0.5 * mean_length)),
            Scorer::TfIdf | Scorer::TfIdfDocNorm => idf * frequency,
            Scorer::DisMax => frequency,
            _ => 0.0,
        }
    }

    /// Combines the scores of two parts of an OR.
    #[inline]
    pub(crate) fn either(&self, a: f64, b: f64) -> f64 {
        if matches!(self, Scorer::DisMax) { a.max(b) } else { a + b }
    }

    /// Returns a document's final score, given the combined score of its terms. Never NaN.
    #[inline]
    pub(crate) fn total(&self, sum: f64, document: &DocumentStats<'_>) -> f64 {
        let weighted = sum * document.score;
        let per = |norm: f64| if norm > 0.0 { weighted / norm / document.spread } else { 0.0 };
        let total = match self {
            Scorer::Bm25Std | Scorer::Bm25Norm => weighted,
            Scorer::Bm25Tanh { factor } => (weighted / factor).tanh(),
            Scorer::Bm25 => per(1.0),
            Scorer::TfIdf => per(document.max_frequency),
            Scorer::TfIdfDocNorm => per(document.length),
            Scorer::DisMax => sum,
            Scorer::DocScore => document.score,
            Scorer::Hamming { payload } => hamming(payload, document.payload.unwrap_or_default()),
        };
        total.max(0.0)
    }
}

fn hamming(a: &[u8], b: &[u8]) -> f64 {
    if a.is_empty() || a.len() != b.len() {
        return 0.0;
    }
    1.0 / (1.0 + a.iter().zip(b).map(|(a, b)| f64::from((a ^ b).count_ones())).sum::<f64>())
}

/// Returns the divisor that penalizes words for being far apart. `parts` holds the sorted positions of each query
/// operand.
pub(crate) fn spread(parts: &[impl AsRef<[u32]>]) -> f64 {
    let parts = Vec::from_iter(parts.iter().map(AsRef::as_ref).filter(|part| !part.is_empty()));
    let squares = parts.windows(2).map(|pair| f64::from(least_distance(pair[0], pair[1])).powi(2));
    squares.sum::<f64>().sqrt().floor().max(1.0)
}

fn least_distance(mut a: &[u32], mut b: &[u32]) -> u32 {
    let mut least = u32::MAX;
    while let ([x, after_x @ ..], [y, after_y @ ..]) = (a, b) {
        least = least.min(x.abs_diff(*y));
        (a, b) = if x < y { (after_x, b) } else { (a, after_y) };
    }
    least
}
