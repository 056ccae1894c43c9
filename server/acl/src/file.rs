//! Loads and saves users and roles, either as `user` and `role` lines in redis.conf or in a separate `aclfile`.

use crate::requirepass::RequiredPasswords;
use crate::role::{self, PrincipalKind, RulesByRole};
use crate::{
    Acl, AclRules, DEFAULT, ReloadedUsers, RuleError, has_space_or_nul, merge_selectors, requirepass,
};
use command_table::secrets::REDACTED;
use config::text_file::{self, SyntaxMistake, is_false_space};
use config::{Config, Settings, bytes_of, quoted, text_of};
use os::log;
use std::collections::{BTreeMap, BTreeSet};

impl Acl {
    /// Loads the configured users and roles. `lines` are the `user` and `role` lines of redis.conf, split into words.
    /// An error prevents startup.
    pub fn load_at_start(&self, settings: &Settings, lines: &[Vec<String>]) -> Result<(), String> {
        if !settings.aclfile.is_empty() && !lines.is_empty() {
            return Err(
                "The configuration has both 'aclfile' and 'user' directives. Users must come from one \
                place: move them into the ACL file, or remove 'aclfile'."
                    .into(),
            );
        }
        let mut lines: Vec<_> = lines.iter().map(|line| split_declaration(line)).collect();
        lines.sort_by_key(|&(subject, ..)| subject);
        for line in lines {
            self.load_line(settings, line)?;
        }
        if settings.aclfile.is_empty() {
            requirepass::check(settings, &self.default.rules(), "the configuration file")?;
            *self.saved.write() = self.snapshot();
        } else {
            self.load_file(settings)
                .map_err(|errors| format!("Aborting Redis startup because of ACL errors: {errors}"))?;
        }
        self.bus_conflict(settings).map_or(Ok(()), |reason| Err(reason.to_owned()))
    }

    fn load_line(&self, settings: &Settings, (subject, name, rules): AclDirective<'_>) -> Result<(), String> {
        let keyword = subject.keyword();
        if has_space_or_nul(name.as_bytes()) {
            return Err("Spaces not allowed in ACL usernames".into());
        }
        if let Some((rule, error)) = first_invalid(subject, rules, settings.acl_all_channels(), |_| true) {
            let rule = shown_text(&rule);
            log::warning(&format!(
                "Error loading ACL rule '{rule}' for the {keyword} named '{name}': {error}"
            ));
            return Err("Critical error while loading ACLs. Exiting.".into());
        }
        let rules: Vec<_> = rules.iter().map(|rule| bytes_of(rule)).collect();
        let words: Vec<&[u8]> =
            std::iter::once(&b"reset"[..]).chain(rules.iter().map(|rule| &**rule)).collect();
        let fault =
            |error: Vec<u8>| format!("Error in {keyword} declaration: {}", String::from_utf8_lossy(&error));
        if subject == PrincipalKind::Role {
            return self
                .set_role(name.as_bytes(), &words[1..], settings.acl_all_channels())
                .map(drop)
                .map_err(fault);
        }
        let (user, _) = self.set(&bytes_of(name), &words, settings.acl_all_channels()).map_err(fault)?;
        if !user.rules().is_on {
            log::notice(&format!(
                "The user '{name}' is disabled and cannot authenticate. To enable it, add the rule 'on'."
            ));
        }
        Ok(())
    }

    /// Replaces all users and roles by those in the file. If the file has errors, nothing changes, and all errors are
    /// returned.
    pub fn load_file(&self, settings: &Settings) -> Result<ReloadedUsers, String> {
        let name = &settings.aclfile;
        let text = text_file::read(&config::path_of(name)).map_err(|error| {
            format!("Error loading ACLs, opening file '{name}': {}", config::strerror(&error))
        })?;
        let mut roles = RulesByRole::new();
        let mut users = Vec::new();
        let mut seen = BTreeSet::new();
        let mut errors = String::new();
        for (line, number) in text.split(|&b| b == b'\n').zip(1u64..) {
            match read_line(line.trim_ascii(), settings.acl_all_channels()) {
                Ok(None) => {}
                Ok(Some((subject, name, _))) if !seen.insert((subject, name.clone())) => {
                    let keyword = subject.keyword();
                    let name = String::from_utf8_lossy(&name);
                    errors += &format!("WARNING: Duplicate {keyword} '{name}' found on line {number}. ");
                }
                Ok(Some((PrincipalKind::Role, name, rules))) => drop(roles.insert(name, rules.into())),
                Ok(Some((PrincipalKind::User, name, rules))) => users.push((number, name, rules)),
                Err(error) => errors += &format!("{name}:{number}{error}. "),
            }
        }
        let is_revoked = self.is_requirepass_revoked(settings);
        // Resolve roles last, because a role may be declared after its users.
        for (number, user, rules) in &mut users {
            if let Err(error) = rules.find_roles(&roles) {
                errors += &format!("{name}:{number}: {error}. ");
            }
            if **user == *DEFAULT
                && !is_revoked
                && let Err(error) = requirepass::check(settings, rules, name)
            {
                errors += &format!("{name}:{number}: {error}. ");
            }
        }
        if errors.is_empty() {
            *self.roles.write() = roles;
            let mut implied = RequiredPasswords::of(settings).implied_default();
            if is_revoked {
                let saved = self.saved_default();
                (implied.passwords, implied.needs_no_password) =
                    (saved.passwords.clone(), saved.needs_no_password);
            }
            let users = users.into_iter().map(|(_, name, rules)| (name, rules)).collect();
            let replaced = self.replace_all(implied, users);
            *self.saved.write() = self.snapshot();
            return Ok(replaced);
        }
        errors += "WARNING: ACL errors detected, so the file was not applied and all users keep their rules";
        Err(errors)
    }

    fn saved_lines(&self) -> BTreeMap<(PrincipalKind, Box<[u8]>), LineTokens> {
        self.entries()
            .map(|(subject, name, rules)| ((subject, name.clone()), saved_words(subject, &name, &rules)))
            .collect()
    }

    /// Returns the words of the `user` and `role` lines that saving would write.
    pub fn saved_declarations(&self) -> Vec<Vec<String>> {
        self.saved_lines().values().map(|words| words.iter().map(|word| text_of(word)).collect()).collect()
    }

    /// Writes all roles and users to the file.
    pub fn save_file(&self, config: &Config) -> std::io::Result<()> {
        let _saving = self.saving.lock();
        let lines = self.saved_lines().into_values().map(|words| words.join(&b' '));
        let mut text = lines.collect::<Vec<_>>().join(&b'\n');
        text.push(b'\n');
        requirepass::replace_acl_file(&config.settings_shared(), &text, || {
            self.update_passwords_in_conf(config)
        })?;
        self.note_saved(self.snapshot(), config, &[]);
        Ok(())
    }

    /// Returns the ACL lines for redis.conf or sentinel.conf, or no lines if an ACL file is used.
    ///
    /// Files named by `include` are never rewritten. A user or role declared in such a file gets an overriding line
    /// only if it was changed. If it was deleted, the included file would recreate it at startup, so the line revokes
    /// all its permissions.
    ///
    /// The `default` user gets no line that only repeats `requirepass`, so that editing that directive is enough.
    pub(crate) fn conf_lines(&self, config: &Config, passwords: &RequiredPasswords) -> Vec<String> {
        let settings = config.settings();
        if !settings.aclfile.is_empty() {
            return Vec::new();
        }
        let mut lines = self.saved_lines();
        let values = config.values();
        let is_default =
            |line: &Vec<String>| matches!(split_declaration(line), (PrincipalKind::User, "default", _));
        if !values.included.acl_lines.iter().any(is_default) {
            let implied = saved_words(
                PrincipalKind::User,
                DEFAULT,
                &passwords.with_command_line(config).implied_default(),
            );
            lines.retain(|_, words| *words != implied);
        }
        for line in &values.included.acl_lines {
            let (subject, name, rules) = split_declaration(line);
            let rules: Vec<_> = rules.iter().map(|word| bytes_of(word)).collect();
            let words: Vec<&[u8]> = rules.iter().map(|word| &**word).collect();
            let key = (subject, Box::<[u8]>::from(bytes_of(name)));
            let saved = |rules: AclRules| saved_words(subject, &key.1, &rules);
            let included = parse_rules(subject, &words, settings.acl_all_channels()).map(saved);
            let present = lines.entry(key.clone()).or_insert_with(|| saved(AclRules::new(false)));
            if included.as_ref() == Ok(&*present) {
                lines.remove(&key);
            }
        }
        let shown = |word: &Vec<u8>| text_of(&quoted_if(word.is_empty() || has_quotes(word), word));
        lines.values().map(|words| words.iter().map(shown).collect::<Vec<_>>().join(" ")).collect()
    }
}

type LineTokens = Vec<Vec<u8>>;

/// A `user` or `role` line of redis.conf: its kind, name and rules.
type AclDirective<'a> = (PrincipalKind, &'a str, &'a [String]);

/// Splits a declaration into its kind, name and rules. Requires: the line starts with `user` or `role`, followed by a
/// name.
fn split_declaration(line: &[String]) -> AclDirective<'_> {
    (PrincipalKind::of_keyword(line[0].as_bytes()).expect("user or role"), &line[1], &line[2..])
}

/// Formats a user or role as a line for the ACL file, split into words.
pub(crate) fn saved_words(subject: PrincipalKind, name: &[u8], rules: &AclRules) -> LineTokens {
    // Quote rules that would be misread inside a parenthesized selector, where quotes are interpreted and a trailing
    // `)` closes the selector.
    let saved = |rule: &Vec<u8>| quoted_if(has_quotes(rule) || rule.ends_with(b")"), rule);
    let parts = rules.parts(
        subject,
        |root| root.saved_rules().join(&b' '),
        |other| other.saved_rules().iter().map(saved).collect::<Vec<_>>().join(&b' '),
    );
    let words = parts.iter().flat_map(|part| part.split(|&byte| byte == b' '));
    [subject.keyword().as_bytes(), name].into_iter().chain(words).map(<[u8]>::to_vec).collect()
}

fn has_quotes(word: &[u8]) -> bool {
    word.iter().any(|byte| b"\"'".contains(byte))
}

fn quoted_if(is_needed: bool, word: &[u8]) -> Vec<u8> {
    if is_needed { bytes_of(&quoted(&text_of(word), true)).into_owned() } else { word.to_vec() }
}

/// Whether a username appears to have rules attached to it by a no-break space, typed instead of a normal space.
/// Accepting such a line would create a misnamed user and silently leave the intended user unchanged. Lines written by
/// the server, recognized by their `sanitize-payload` flag, are exempt.
fn name_contains_rules(name: &[u8], rules: &[&[u8]]) -> bool {
    text_of(name).contains(is_false_space)
        && !rules.iter().any(|rule| rule.ends_with(b"sanitize-payload"))
        && text_of(name).split(is_false_space).any(|part| {
            part == "default"
                || !part.is_empty() && AclRules::new(false).apply(&bytes_of(part), false).is_ok()
        })
}

/// Checks a `user` or `role` line when the configuration is read. As in Redis, unknown commands are reported later.
pub fn check_declaration(line: &[String]) -> Result<(), String> {
    let (subject, name, rules) = split_declaration(line);
    let keyword = subject.keyword();
    if subject == PrincipalKind::Role {
        role::check_name(name.as_bytes())?;
    }
    let words: Vec<&[u8]> = rules.iter().map(String::as_bytes).collect();
    if name_contains_rules(&bytes_of(name), &words) {
        return Err("Spaces not allowed in ACL usernames".into());
    }
    if let Err(start) = merge_selectors(&words) {
        let start = shown_text(start);
        return Err(format!(
            "Error in {keyword} declaration '{start}': Unmatched parenthesis in selector definition."
        ));
    }
    match first_invalid(subject, rules, false, |error| error != RuleError::UnknownCommand) {
        Some((rule, error)) => {
            Err(format!("Error in {keyword} declaration '{}': {error}", shown_text(&rule)))
        }
        None => Ok(()),
    }
}

/// Returns a user's rules with passwords redacted, for logs and errors. Multi-word selectors are joined.
pub fn redacted_rules(rules: &[&[u8]]) -> Vec<Vec<u8>> {
    let merged = merge_selectors(rules).unwrap_or_else(|_| rules.iter().map(|rule| rule.to_vec()).collect());
    merged.iter().map(|rule| shown_rule(rule).unwrap_or(REDACTED).to_vec()).collect()
}

/// Returns `rule` if it is safe to show in logs and errors, or `None` if it may contain a password. Rules with syntax
/// errors are hidden too, because they may be passwords that lack the leading `>`.
fn shown_rule(rule: &[u8]) -> Option<&[u8]> {
    let is_password =
        rule.first().is_some_and(|first| b"><#!".contains(first)) || text_of(rule).contains(is_false_space);
    let is_unknown = AclRules::new(false).apply(rule, false) == Err(RuleError::Syntax);
    (!is_password && !is_unknown).then_some(rule)
}

fn shown_text(rule: &[u8]) -> String {
    let shown = shown_rule(rule).unwrap_or(REDACTED);
    String::from_utf8_lossy(shown).into_owned()
}

/// Returns the first invalid rule and its error, ignoring errors for which `counts` returns false.
fn first_invalid(
    subject: PrincipalKind,
    rules: &[String],
    all_channels: bool,
    counts: impl Fn(RuleError) -> bool,
) -> Option<(Vec<u8>, RuleError)> {
    let words: Vec<&[u8]> = rules.iter().map(String::as_bytes).collect();
    let mut applied = AclRules::new(all_channels);
    merge_selectors(&words).ok()?.iter().find_map(|rule| {
        let error = subject.apply(&mut applied, rule, all_channels).err().filter(|error| counts(*error))?;
        Some((rule.clone(), error))
    })
}

/// The name and the rules of a user or role.
type ParsedDeclaration = (PrincipalKind, Box<[u8]>, AclRules);

/// Validates a line of ACL LIST. The error names the user or role, and never contains a password.
pub fn check_line(line: &str) -> Result<(), String> {
    let subject = line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    read_line(line.as_bytes(), false).map(drop).map_err(|error| format!("{subject}{error}"))
}

/// Whether the user described by an ACL LIST line can log in and replicate. The user's roles are looked up in `all`,
/// the complete list. Returns true if the line cannot be parsed, because [`check_line`] already reports that problem.
pub fn may_replicate(line: &str, all: &[String]) -> bool {
    let parse = |line: &str| read_line(line.as_bytes(), false).ok().flatten();
    let Some((_, name, rules)) = parse(line) else { return true };
    let roles = all.iter().filter_map(|line| parse(line));
    let mut roles =
        roles.filter(|(subject, role, _)| *subject == PrincipalKind::Role && rules.role_names.contains(role));
    let allows = |rules: AclRules| {
        let user = crate::User::new(&name, rules);
        user.may_replicate() && user.may_run(b"replconf", &["REPLCONF", "capa", "eof"])
    };
    let can_log_in = rules.is_on && (rules.needs_no_password || !rules.passwords.is_empty());
    can_log_in && (allows(rules.clone()) || roles.any(|(_, _, rules)| allows(rules)))
}

/// Parses a line of the ACL file. Returns `None` for a blank line or a comment. Error messages are meant to be appended
/// to `file:line`.
pub(crate) fn read_line(line: &[u8], all_channels: bool) -> Result<Option<ParsedDeclaration>, String> {
    if line.is_empty() || line.starts_with(b"#") {
        return Ok(None);
    }
    // Try two ways of splitting the line: on runs of spaces and tabs, and on single spaces as Redis does. The latter
    // allows empty names and passwords that contain tabs.
    let as_in_redis = || read_words(&line.split(|&b| b == b' ').collect::<Vec<_>>(), all_channels);
    let words: Vec<&[u8]> = line.split(|b| b" \t".contains(b)).filter(|word| !word.is_empty()).collect();
    let read = match line.contains(&b'\t') {
        true => read_words(&words, all_channels).or_else(|error| as_in_redis().or(Err(error))),
        false => as_in_redis().or_else(|_| read_words(&words, all_channels)),
    };
    read.map(Some).map_err(|error| match SyntaxMistake::of(line) {
        // Omit the original error, which could reveal a password joined to another word by a no-break space.
        Some(_) if text_of(line).contains(is_false_space) => format!(": {}", SyntaxMistake::FalseSpace),
        Some(pitfall) => format!("{error}. {pitfall}"),
        None => error,
    })
}

fn read_words(words: &[&[u8]], all_channels: bool) -> Result<ParsedDeclaration, String> {
    let (subject, name, rest) = match words {
        [b"user", name, rest @ ..] => (PrincipalKind::User, name, rest),
        [b"role", name, rest @ ..] => {
            role::check_name(name).map_err(|error| format!(": invalid role name: {error}"))?;
            (PrincipalKind::Role, name, rest)
        }
        [b"role"] => return Err(": a role line requires a role name".into()),
        _ => return Err(" should start with user keyword followed by the username".into()),
    };
    if has_space_or_nul(name) || name_contains_rules(name, rest) {
        let name = String::from_utf8_lossy(name.split(|&byte| byte <= b' ').next().unwrap_or_default());
        return Err(format!(": username '{name}' contains invalid characters"));
    }
    Ok((subject, (*name).into(), parse_rules(subject, rest, all_channels)?))
}

fn parse_rules(subject: PrincipalKind, words: &[&[u8]], all_channels: bool) -> Result<AclRules, String> {
    let merged =
        merge_selectors(words).map_err(|_| ": Unmatched parenthesis in selector definition".to_owned())?;
    let mut rules = AclRules::new(all_channels);
    for rule in &merged {
        let rule = rule.trim_ascii();
        subject.apply(&mut rules, rule, all_channels).map_err(|error| match error {
            // Include the rule in the message only if it names a command. Other rules may contain a password.
            RuleError::UnknownCommand => {
                format!(": Error in applying operation '{}': {error}", String::from_utf8_lossy(rule))
            }
            _ if subject == PrincipalKind::Role => format!(": Error in role declaration: {error}"),
            _ => format!(": {error}"),
        })?;
    }
    Ok(rules)
}
