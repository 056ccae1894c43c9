//! `balas help`, and `--help` of the roles that have none in Redis.

use server::process::cli as server_args;

const CHECK_RDB: &str = "\
Usage: balas check-rdb FILE

Reads an RDB file, and prints where it is damaged, or else its number of keys and the servers that can load it.
The exit code is 0 if Balas can load the file.";

const CHECK_AOF: &str = "\
Usage: balas check-aof [--fix | --truncate-to-timestamp SECONDS] FILE

Reads an AOF, and prints where it is damaged. FILE is the manifest in appendonlydir, or a single AOF.
The exit code is 0 if it is valid.

  --fix                            Cut the last file at the damage, after a confirmation
  --truncate-to-timestamp SECONDS  Remove the writes after this Unix time. Needs aof-timestamp-enabled";

/// Turns `help COMMAND…` into `COMMAND… --help`, and `version` into `--version`.
pub fn expand_words(args: &mut Vec<String>, is_tool: impl Fn(&str) -> bool) {
    match &args[..] {
        [word] if word == "version" => args[0] = "--version".into(),
        [word, name, ..] if word == "help" && is_tool(name) => {
            args.remove(0);
            args.push("--help".into());
        }
        _ => {}
    }
}

/// Returns the help that the arguments ask for, unless the role prints it itself.
pub fn text(role: &str, args: &[String]) -> Option<String> {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match (role, &args[..]) {
        ("server", ["help", ..]) => Some(overview()),
        ("check-rdb", ["-h" | "--help"]) => Some(CHECK_RDB.into()),
        ("check-aof", ["-h" | "--help"]) => Some(CHECK_AOF.into()),
        _ => None,
    }
}

/// Returns the options of the server, and all commands.
pub fn overview() -> String {
    format!("{}\n\nCommands (each has --help):\n{}", server_args::HELP, admin::subcommands_help().trim_end())
}
