//! The value of the `cluster-replica-no-failover` directive.

use crate::field::SettingType;
use crate::value::ParamValue;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoFailoverMode {
    No,
    Yes,
    IfEmpty,
}

impl SettingType for NoFailoverMode {
    fn of(value: &ParamValue) -> NoFailoverMode {
        match value {
            ParamValue::Bool(false) => NoFailoverMode::No,
            ParamValue::Bool(true) => NoFailoverMode::Yes,
            _ => NoFailoverMode::IfEmpty,
        }
    }
}
