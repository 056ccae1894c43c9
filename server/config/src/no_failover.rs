//! The value of the `cluster-replica-no-failover` directive.

use crate::field::SettingType;
use crate::value::Value;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoFailoverMode {
    No,
    Yes,
    IfEmpty,
}

impl SettingType for NoFailoverMode {
    fn of(value: &Value) -> NoFailoverMode {
        match value {
            Value::Bool(false) => NoFailoverMode::No,
            Value::Bool(true) => NoFailoverMode::Yes,
            _ => NoFailoverMode::IfEmpty,
        }
    }
}
