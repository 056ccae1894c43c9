//! Finds the ACL rules that a target rejects.

use super::target::Target;
use command_table::table;
use protocol::Module;

/// Describes the obstacle in a `user` or `role` line, without its passwords, and the remedy.
pub(super) fn obstacle(line: &[String], target: &Target) -> Option<(String, String)> {
    let [keyword, name, rules @ ..] = line else { return None };
    if keyword.eq_ignore_ascii_case("role") && !target.has("rule", "role=") {
        let remedy = "give its users a selector instead, and run 'balas change delete-role'";
        return Some((format!("{target} does not accept the role '{name}'"), remedy.to_owned()));
    }
    let words = rules.iter().flat_map(|rule| rule.split(' '));
    let words = words.map(|word| word.trim_start_matches('(').trim_end_matches(')').to_ascii_lowercase());
    let rejected = Vec::from_iter(words.filter(|rule| !accepts(target, rule))).join(" ");
    let keyword = keyword.to_ascii_lowercase();
    (!rejected.is_empty()).then(|| {
        let problem = format!("{target} does not accept '{rejected}' for the {keyword} '{name}'");
        (problem, format!("replace the rules with 'balas change set-{keyword}'"))
    })
}

fn accepts(target: &Target, rule: &str) -> bool {
    let Some(name) = rule.strip_prefix(['+', '-']) else {
        let keyword = rule.split_inclusive(['=', ':']).next().unwrap_or_default();
        return !rule.starts_with(char::is_alphabetic) || target.has("rule", keyword);
    };
    if let Some(category) = name.strip_prefix('@') {
        let module = match category {
            "json" => Module::Json,
            "search" => Module::Search,
            "timeseries" => Module::TimeSeries,
            "bloom" | "cuckoo" | "cms" | "topk" | "tdigest" => Module::Bloom,
            _ => return target.has("category", category),
        };
        // Modules declare categories since Redis 8.
        return target.has_module(module) && (target.is_valkey() || target.has("command", "vadd"));
    }
    let (first, second) = name.split_once('|').unwrap_or((name, ""));
    let command = table().original(first.as_bytes());
    let command = command.and_then(|command| match command.subcommands.is_empty() || second.is_empty() {
        true => Some(command),
        false => command.subcommand(second.as_bytes()),
    });
    command.is_some_and(|command| target.has_command(command))
}
