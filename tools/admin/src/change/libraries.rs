//! `change load-library`: loads a function library on the masters, and waits for their replicas.

use super::nodes::TargetNodes;
use super::stages::{ChangeStage, NodeChangeStep};
use common::Error;
use common::approval::{AffectedData, DataLoss, LossKind};
use std::cell::Cell;
use std::rc::Rc;
use survey::NodeRole;
use survey::setup::{NodeSetup, SetupCategory, command, digest, rules};

pub(super) fn load(nodes: &TargetNodes, code: &[u8]) -> Result<ChangeStage, Error> {
    let name = name_of(code)
        .ok_or_else(|| Error::Usage("a library must start with the line '#!lua name=NAME'".into()))?;
    let mut stage =
        ChangeStage::new(format!("Load {}", SetupCategory::Library.naming(&[name])), &[], None, []);
    let (masters, replicas): (Vec<_>, Vec<_>) =
        nodes.chosen().partition(|(_, node)| node.role == NodeRole::Master);
    // The steps run on the masters first, so this count is nonzero exactly while a master is being checked. A master
    // must list the library right after FUNCTION LOAD, whereas a replica is polled until it has replicated the library.
    let masters_left = Rc::new(Cell::new(masters.len()));
    let digest = digest(code);
    for (at, node) in masters.into_iter().chain(replicas) {
        let is_master = node.role == NodeRole::Master;
        let old = node.setup.get(SetupCategory::Library, name);
        let text = match old {
            None => "the library is new",
            Some(old) if old == digest => "no difference",
            Some(_) => "the code differs",
        };
        if is_master && old.is_some_and(|old| old != digest) {
            let data = AffectedData::Library(name.to_vec());
            stage.losses.push(DataLoss {
                node: node.address.clone(),
                effect: LossKind::Overwrite,
                data,
                keys: None,
            });
        }
        let load = Vec::from_iter(is_master.then(|| command(&[&"FUNCTION", &"LOAD", &"REPLACE", &code])));
        let name = name.to_vec();
        let digest = digest.clone();
        let masters_left = masters_left.clone();
        stage.steps.push(NodeChangeStep::new(at, text.to_owned(), load).until(move |node| {
            let has_library =
                NodeSetup::of(&mut node.client)?.get(SetupCategory::Library, &name) == Some(&digest);
            if !has_library && masters_left.get() > 0 {
                return Err(Error::Unhealthy("the library is not listed".into()));
            }
            masters_left.set(masters_left.get() - usize::from(is_master));
            Ok(has_library)
        }));
    }
    Ok(stage)
}

fn name_of(code: &[u8]) -> Option<&[u8]> {
    let line = code.strip_prefix(b"#!")?.split(|&byte| byte == b'\n').next()?;
    let word = rules::words(line).find(|word| word.to_ascii_lowercase().starts_with(b"name="))?;
    word["name=".len()..].split(|byte| b"\"'".contains(byte)).find(|part| !part.is_empty())
}
