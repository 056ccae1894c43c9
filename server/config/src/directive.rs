//! Directive metadata, used to generate the configuration reference.

use crate::params::{DESCRIPTIONS, FIELDS, PARAMS};
use crate::value::Param;

pub struct Directive {
    pub param: &'static Param,
    /// The description, in Markdown.
    pub description: &'static str,
    pub effect: DirectiveSupport,
}

/// How the server treats a non-default value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectiveSupport {
    Applied,
    Ignored,
    IgnoredWithWarning,
    Refused,
}

/// Returns the directives in the order of [`PARAMS`].
pub fn directives() -> impl Iterator<Item = Directive> {
    PARAMS.iter().enumerate().map(|(row, param)| {
        let effect = if !FIELDS[row].is_empty() {
            DirectiveSupport::Applied
        } else if param.refusal.is_some() {
            DirectiveSupport::Refused
        } else if param.flags.harmless {
            DirectiveSupport::Ignored
        } else {
            DirectiveSupport::IgnoredWithWarning
        };
        Directive { param, description: DESCRIPTIONS[row].trim_start(), effect }
    })
}
