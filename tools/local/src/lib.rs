//! Creates, starts and stops deployments on the local machine.
//!
//! Start at [`up::LocalDeployment`]. A [`template::DeploymentTemplate`] turns the user's [`options::DeploymentOptions`] into config
//! files, a `DeploymentDir` holds them on disk, and [`process`] runs the nodes.

#![forbid(unsafe_code)]

mod certificates;
mod directives;
pub mod dir;
pub mod process;
pub mod faults;
pub mod ports;
pub mod options;
pub mod conf;
pub mod template;
pub mod down;
pub mod up;

pub use directives::read_directives;
