//! Wraps `status` and `check` to handle local deployments, which may consist of a standalone server or have stopped
//! nodes.

use super::report::ClusterReport;
use super::{check, status};
use crate::args::InspectArgs;
use common::invocation::{program, shell_word};
use common::{Error, print_line, problems};
use local::options::TopologyKind;
use local::process;
use survey::{DeploymentSurvey, rules};

pub(super) fn run(
    args: &InspectArgs,
    inspect_cluster: fn(&InspectArgs) -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(dir) = &args.dir else { return inspect_cluster(args) };
    let result = if TopologyKind::of(dir) == TopologyKind::Server {
        inspect_server(args)
    } else {
        inspect_cluster(args)
    };
    match result {
        Err(error) if dir.nodes.iter().any(|node| process::pid_of(node).is_none()) => {
            let dir = dir.path.to_string_lossy();
            Err(Error::Unhealthy(format!(
                "{error}\nTo start stopped nodes, run: {} cluster up --dir {}",
                program(),
                shell_word(&dir)
            )))
        }
        result => result,
    }
}

fn inspect_server(args: &InspectArgs) -> Result<(), Error> {
    let address = &args.seed.node;
    let logins = common::DeploymentCredentials::same(&args.seed.login.auth()?);
    let survey = DeploymentSurvey::read(address, &logins, survey::Needs::OVERVIEW)?.with_rates()?;
    let info = survey.info_at(address)?;
    if args.json {
        return ClusterReport::of_server(&survey, address, info).print();
    }
    print_line!("{}", status::server_table(address, info));
    let result = problems::report("the server", &rules::cluster::problems(&survey));
    check::print_warnings(&survey);
    result.inspect(|()| print_line!("The standalone server is healthy."))
}
