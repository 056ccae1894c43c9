//! GC roots: values that the host protects from garbage collection.

use crate::value::Value;
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Default)]
pub(crate) struct GcRootSet {
    pub values: Vec<Value>,
    free: Vec<usize>,
}

/// Protects a value from garbage collection until the `Root` is dropped.
pub struct Root {
    value: Value,
    index: usize,
    roots: Rc<RefCell<GcRootSet>>,
}

impl Root {
    pub(crate) fn new(roots: &Rc<RefCell<GcRootSet>>, value: Value) -> Root {
        let mut list = roots.borrow_mut();
        let index = list.free.pop().unwrap_or(list.values.len());
        match list.values.get_mut(index) {
            Some(slot) => *slot = value,
            None => list.values.push(value),
        }
        Root { value, index, roots: roots.clone() }
    }

    #[inline]
    pub fn get(&self) -> Value {
        self.value
    }
}

impl Clone for Root {
    fn clone(&self) -> Root {
        Root::new(&self.roots, self.value)
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        let mut roots = self.roots.borrow_mut();
        roots.values[self.index] = Value::NIL;
        roots.free.push(self.index);
    }
}
