//! VADD.

use super::{EF_MAX, INVALID_VECTOR, UPDATES, dimension_mismatch, input_mismatch, option_in, parse_vector};
use crate::common::optional_types;
use crate::common::prelude::*;
use keyspace::types::vector_set::{
    DEFAULT_M, M_RANGE, Projection, Quantization, ScaleRounding, VectorFormat, VectorSetValue,
};

const DEFAULT_EF: usize = 200;
/// The maximum size of a projection that a client creates: 4,096 dimensions in and out. Each VADD and VSIM reads all of it.
const MATRIX_BYTES_MAX: u64 = 64 << 20;
const QUANTIZATIONS: [(&str, Quantization); 3] =
    [("NOQUANT", Quantization::Float), ("Q8", Quantization::Q8), ("BIN", Quantization::Binary)];

struct Addition<'a> {
    reduced_dimensions: Option<usize>,
    vector: Vec<f32>,
    name: &'a [u8],
    quantization: Quantization,
    m: usize,
    width: usize,
    attributes: Option<&'a [u8]>,
    /// The positions of the argument CAS.
    cas_at: Vec<usize>,
    /// Whether another server has accepted the command. Redis accepts vectors that are not finite.
    must_obey: bool,
}

impl<'a> Addition<'a> {
    fn parse(args: &mut Args<'a>, must_obey: bool) -> Result<Addition<'a>, ReplyError> {
        let reduced_dimensions =
            args.flag("REDUCE").then(|| args.i64_in(1..=i64::MAX, INVALID_VECTOR)).transpose()?;
        let (reduced_dimensions, vector) =
            (reduced_dimensions.map(|count| count as usize), parse_vector(args, must_obey)?);
        if reduced_dimensions > Some(vector.len()) {
            return Err(INVALID_VECTOR);
        }
        let name = args.next_opt().ok_or_else(|| ReplyError::arity("vadd"))?;
        let (quantization, m, width) = (Quantization::default(), DEFAULT_M, DEFAULT_EF);
        let mut all = Addition {
            reduced_dimensions,
            vector,
            name,
            quantization,
            m,
            width,
            attributes: None,
            cas_at: Vec::new(),
            must_obey,
        };
        while !args.is_empty() {
            let has_value = args.left() > 1;
            if let Some((_, quantization)) = QUANTIZATIONS.into_iter().find(|(word, _)| args.flag(word)) {
                all.quantization = quantization;
            } else if args.flag("CAS") {
                all.cas_at.push(args.position() - 1);
            } else if has_value && args.flag("EF") {
                all.width = option_in(args, 1..=EF_MAX, "ERR invalid EF")?;
            } else if has_value && args.flag("M") {
                all.m = option_in(args, *M_RANGE.start() as i64..=*M_RANGE.end() as i64, "ERR invalid M")?;
            } else if has_value && args.flag("SETATTR") {
                all.attributes = args.next_opt();
            } else {
                return Err(ReplyError::fixed("ERR invalid option after element"));
            }
        }
        Ok(all)
    }

    fn format(&self) -> VectorFormat {
        VectorFormat {
            dimensions: self.reduced_dimensions.unwrap_or(self.vector.len()),
            quantization: self.quantization,
        }
    }

    fn new_set(&self, rounding: ScaleRounding) -> VectorSetValue {
        let projection = self
            .reduced_dimensions
            .map(|dimensions| Projection::new(self.vector.len(), dimensions, rounding));
        VectorSetValue::empty(self.format(), self.m, projection)
    }

    /// As in Redis, every call must repeat the options with which the set was created.
    fn check(&self, set: &VectorSetValue) -> HandlerResult {
        let (given, input) = (self.vector.len(), set.projection().map(Projection::input_dimensions));
        if self.quantization != set.format().quantization {
            return Err(ReplyError::of_state("ERR asked quantization mismatch with existing vector set"));
        }
        if self.m != set.m() {
            return Err(ReplyError::of_state("ERR asked M value mismatch with existing vector set"));
        }
        match (self.reduced_dimensions, input) {
            (Some(_), None) if given == set.format().dimensions => {
                Err(ReplyError::of_state("ERR cannot add projection to existing set without projection"))
            }
            _ if self.format() != set.format() || self.reduced_dimensions.is_some() != input.is_some() => {
                Err(dimension_mismatch(given, set))
            }
            (_, Some(input)) if input != given => Err(input_mismatch(given, input)),
            _ => Ok(()),
        }
    }

    /// Stores the member, and returns whether it is new.
    fn apply(&self, set: &mut VectorSetValue) -> Result<bool, ReplyError> {
        self.check(set)?;
        let projected = set.projection().map(|projection| projection.apply(&self.vector));
        let (format, vector) = (set.format(), projected.as_ref().unwrap_or(&self.vector));
        let vector = if self.must_obey {
            format.encode_any(vector)
        } else {
            format.encode(vector).ok_or(INVALID_VECTOR)?
        };
        let is_new = set.insert(self.name, &vector, self.width);
        if let Some(text) = self.attributes {
            set.set_attributes(self.name, text);
        }
        Ok(is_new)
    }
}

/// Creates a set with its first member. Returns whether it has been propagated.
fn create(
    cx: &mut Cx<'_>,
    key: &[u8],
    addition: &Addition<'_>,
    argv: protocol::Argv<'_>,
) -> Result<bool, ReplyError> {
    let input_dimensions = addition.vector.len();
    let rounding =
        if replication::follows_redis(cx.session, argv) { ScaleRounding::Once } else { ScaleRounding::Twice };
    let matrix_bytes =
        addition.reduced_dimensions.map_or(0, |rows| Projection::bytes_of(input_dimensions, rows));
    if matrix_bytes > MATRIX_BYTES_MAX && !addition.must_obey {
        let limit = MATRIX_BYTES_MAX / Projection::bytes_of(1, 1);
        return Err(ReplyError::new(format!(
            "ERR REDUCE: the product of both dimensions is limited to {limit}"
        )));
    }
    optional_types::try_create(cx, key, matrix_bytes, "ERR Insufficient memory for the projection", || {
        let mut set = addition.new_set(rounding);
        addition.apply(&mut set).map(|_| set)
    })?;
    // If readers of the log could round the matrix differently, send them the matrix itself.
    let is_ambiguous = matrix_bytes > 0
        && ScaleRounding::Once.scale(input_dimensions) != ScaleRounding::Twice.scale(input_dimensions);
    let created = cx.keys.held(key).filter(|_| is_ambiguous && cx.keys.is_logged());
    let Some(payload) = created.map(|entry| persistence::rdb::dump(entry.value(), true)) else {
        return Ok(false);
    };
    cx.keys.rewrite(&[b"RESTORE", key, b"0", &payload]);
    Ok(true)
}

fn vadd(cx: &mut Cx<'_>, args: &mut Args<'_>) -> HandlerResult {
    let (key, addition) = (args.key()?, Addition::parse(args, cx.session.must_obey())?);
    let added =
        cx.keys.typed_mut::<VectorSetValue>(key)?.map(|mut set| addition.apply(&mut set)).transpose()?;
    let is_propagated = added.is_none() && create(cx, key, &addition, args.argv())?;
    // CAS asks Redis to use a thread. It has no effect here, and makes Redis crash when it loads the AOF.
    if !addition.cas_at.is_empty() && !is_propagated {
        let others =
            args.argv().iter().enumerate().filter(|(at, _)| addition.cas_at.binary_search(at).is_err());
        cx.keys.rewrite(&Vec::from_iter(others.map(|(_, word)| word)));
    }
    cx.keys.count_changes(1);
    cx.reply.boolean(added.unwrap_or(true));
    Ok(())
}

pub(super) const COMMANDS: &[CommandSpec] = &[row::vector_set("vadd", -5, flags!(WRITE | DENYOOM), vadd)
    .keys(UPDATES)
    .since("8.0.0")
    .summary("Adds a member to a vector set, or replaces its vector.")
    .complexity("About O(D*M*EF) for D dimensions and M links.")
    .syntax(
        "key:key [REDUCE=dimensions:integer] vector(FP32=blob|VALUES=values{count:integer component:double...}) element \
         [CAS] [quantization(NOQUANT|Q8|BIN)] [EF=effort:integer] [SETATTR=json] [M=links:integer]",
    )];
