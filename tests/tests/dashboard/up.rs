//! The dashboard of `balas cluster up`.

use balas_tests::dir::TempDir;
use balas_tests::http;
use balas_tests::output::text;
use balas_tests::server::{Kind, free_ports};
use std::net::TcpListener;
use std::process::Command;

/// Stops the cluster in its directory when it is dropped.
struct LocalCluster(TempDir);

impl LocalCluster {
    fn run(&self, args: &[&str]) -> (Option<i32>, String) {
        let mut command = Command::new(Kind::Balas.program());
        command.arg("cluster").args(args).current_dir(&self.0).env_remove("REDISCLI_AUTH");
        text(command.output().expect("balas runs"))
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.run(&["down"]);
    }
}

#[test]
fn a_taken_http_port_only_moves_the_dashboard() {
    let (cluster, first) = (LocalCluster(TempDir::new()), free_ports(3));
    // If this fails, another socket has taken the port.
    let _usual = TcpListener::bind(("127.0.0.1", first + 20_000));
    let configured = TcpListener::bind("127.0.0.1:0").expect("a port");
    let settings = format!("http-port {}\n", configured.local_addr().expect("an address").port());
    std::fs::write(cluster.0.join("settings.conf"), settings).expect("a file");
    let up = ["up", "--detach", "--nodes", "3", "--replicas", "0", "--config", "settings.conf"];
    let (code, output) = cluster.run(&[&up[..], &["--port", &first.to_string()]].concat());
    assert_eq!(code, Some(0), "{output}");
    let port =
        output.lines().find_map(|line| line.strip_prefix("Dashboard: http://127.0.0.1:")?.strip_suffix('/'));
    let port: u16 = port.and_then(|port| port.parse().ok()).unwrap_or_else(|| panic!("{output}"));
    assert!((first + 20_001..first + 20_003).contains(&port), "{output}");
    assert!(http::get(port, "/").body.contains("<title>Balas</title>"));
}
