//! `change delete-preserved-data`: deletes the data files that servers have set aside.

use super::nodes::{TargetNode, TargetNodes};
use super::stages::{ChangeStage, NodeChangeStep};
use client::{InfoReply, printable};
use common::approval::{AffectedData, DataLoss};
use common::table::{bytes, plural};
use common::{Error, print_line};
use survey::setup::command;

pub(super) fn delete(nodes: &mut TargetNodes) -> Result<ChangeStage, Error> {
    let mut stage = ChangeStage::new("Delete the preserved data".into(), &[], None, []);
    for (at, node) in nodes.chosen_mut() {
        let mut ids = Vec::new();
        for set in list(node)? {
            let path = printable(set.text("path"));
            let worth = match set.text("state") {
                "marked" => {
                    print_line!("Keeps on {}: {path}, which is marked for restoring", node.address);
                    continue;
                }
                "superseded" => "superseded by newer data",
                _ => "which may be the only copy of some writes",
            };
            let (size, age) = (bytes(set.number("bytes").unwrap_or(0)), set.number("age").unwrap_or(0));
            let files = format!("{path} ({size}, {} old), {worth}", plural(age / 3600, "hour"));
            stage.losses.push(DataLoss::deletion(&node.address, AffectedData::PreservedFiles(files), None));
            ids.push(set.text("id").to_owned());
        }
        if !ids.is_empty() {
            let commands = ids.iter().map(|id| command(&[&"PRESERVED-DATA", &"DELETE", id])).collect();
            let step = NodeChangeStep::new(at, plural(ids.len(), "set") + " of files", commands);
            let is_chosen = move |set: &InfoReply| ids.iter().any(|id| id == set.text("id"));
            stage.steps.push(step.until(move |node| Ok(!list(node)?.iter().any(&is_chosen))));
        }
    }
    Ok(stage)
}

fn list(node: &mut TargetNode) -> Result<Vec<InfoReply>, Error> {
    if !node.client.info()?.is_balas() {
        return Ok(Vec::new());
    }
    Ok(node.client.request(&["PRESERVED-DATA", "LIST"])?.items().iter().map(InfoReply::from_pairs).collect())
}
