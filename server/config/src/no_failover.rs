//! The value of the `cluster-replica-no-failover` directive.

use crate::field::Field;
use crate::value::Value;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoFailover {
    No,
    Yes,
    IfEmpty,
}

impl Field for NoFailover {
    fn of(value: &Value) -> NoFailover {
        match value {
            Value::Bool(false) => NoFailover::No,
            Value::Bool(true) => NoFailover::Yes,
            _ => NoFailover::IfEmpty,
        }
    }
}
