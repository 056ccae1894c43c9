//! Index options that are evaluated for each document: FILTER, LANGUAGE_FIELD, SCORE_FIELD and PAYLOAD_FIELD.

use super::{FieldKind, FieldPath, IndexDefinition, KeyType, SchemaField};
use crate::error::Error;
use crate::expression::{Expression, ResolvedOperand, UnresolvedName, Value};
use crate::limits;
use crate::words::Language;

/// A document value that one of these options reads.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct RuleInput {
    /// The name of a schema field, or else a hash field or JSON path.
    pub name: Vec<u8>,
    pub location: FieldPath,
    is_numeric: bool,
}

/// The per-document options. `language`, `score` and `payload` are indexes into `inputs`.
#[derive(Clone, Default, Debug)]
pub(crate) struct DocumentRules {
    pub inputs: Vec<RuleInput>,
    pub filter: Option<Vec<u8>>,
    condition: Option<Expression>,
    pub language: Option<usize>,
    pub score: Option<usize>,
    pub payload: Option<usize>,
}

pub(crate) struct DocumentProperties {
    pub language: Language,
    pub score: f64,
    pub payload: Option<Vec<u8>>,
}

impl DocumentRules {
    /// Returns the index of the named input, adding the input if necessary.
    pub(super) fn input(&mut self, name: &[u8]) -> Result<usize, Error> {
        if let Some(place) = self.inputs.iter().position(|input| input.name == name) {
            return Ok(place);
        }
        if self.inputs.len() == limits::FIELDS {
            return Err(Error::Limit { what: "fields in FILTER", limit: limits::FIELDS });
        }
        let location = FieldPath::parse(name, KeyType::Hash)?;
        self.inputs.push(RuleInput { name: name.to_vec(), location, is_numeric: false });
        Ok(self.inputs.len() - 1)
    }

    /// Parses the FILTER expression, and resolves each input name against the schema.
    pub(super) fn resolve(&mut self, fields: &[SchemaField], key_type: KeyType) -> Result<(), Error> {
        if let Some(text) = self.filter.clone() {
            self.condition = Some(Expression::parse(&text, &mut |name| match name {
                UnresolvedName::Property(name) => self.input(name).map(ResolvedOperand::Column),
                UnresolvedName::Parameter(name) => Err(Error::NoParameter(name.into())),
                UnresolvedName::MatchedTerms => Ok(ResolvedOperand::Constant(Value::Null)),
            })?);
        }
        for input in &mut self.inputs {
            let field = fields.iter().find(|field| field.name == input.name);
            input.location =
                FieldPath::parse(field.map_or(&input.name, |field| &field.location.identifier), key_type)?;
            input.is_numeric = field.is_some_and(|field| field.kind == FieldKind::Numeric);
        }
        Ok(())
    }
}

impl IndexDefinition {
    /// Computes a document's language, score and payload from `row`, which holds one value per rule input. Returns
    /// `None` if the FILTER expression is false or fails to evaluate.
    pub(crate) fn properties(&self, key: &[u8], mut row: Vec<Value>) -> Option<DocumentProperties> {
        let rules = &self.rules;
        let text = |place: Option<usize>| match row.get(place?)? {
            Value::Text(text) => Some(text),
            _ => None,
        };
        let number = |value: &Value| match value {
            Value::Text(text) => Value::parse_number(text),
            _ => value.is_number().then(|| value.clone()),
        };
        let properties = DocumentProperties {
            language: text(rules.language)
                .and_then(|name| Language::named(name).ok())
                .unwrap_or(self.language),
            score: rules
                .score
                .and_then(|place| number(row.get(place)?)?.number())
                .map_or(self.score, |score| score.clamp(0.0, f32::MAX.into())),
            payload: text(rules.payload).cloned(),
        };
        let Some(condition) = &rules.condition else { return Some(properties) };
        for (input, value) in rules.inputs.iter().zip(&mut row) {
            if input.name == b"__key" {
                *value = Value::Text(key.to_vec());
            } else if input.is_numeric
                && let Some(number) = number(value)
            {
                *value = number;
            }
        }
        condition.evaluate(&row).is_ok_and(|verdict| verdict.is_true()).then_some(properties)
    }
}
