//! Checks of the table as a whole.

use super::*;
use crate::params::FIELDS;
use crate::value::ParamKind;

#[test]
fn names_are_unique_and_defaults_are_valid() {
    let mut names: Vec<&str> =
        PARAMS.iter().flat_map(|p| [Some(p.name), p.alias].into_iter().flatten()).collect();
    names.sort_unstable();
    let all = names.len();
    names.dedup();
    assert_eq!(names.len(), all);
    // `dir` is made absolute when it is set.
    for param in PARAMS.iter().filter(|param| param.name != "dir") {
        let text = param.default_value().to_text(param);
        let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
        let words = if param.flags.multi { words } else { vec![text.clone()] };
        let back =
            param.parse(&words, &param.default_value()).unwrap_or_else(|e| panic!("{}: {e}", param.name));
        assert_eq!(back, param.default_value(), "{}", param.name);
    }
}

#[test]
fn settings_follow_values() {
    let config = Config::new(ParamValues::default(), None);
    let mut values = config.values();
    values.set(row_of("SLAVE-PRIORITY").unwrap(), &["7".into()]).unwrap();
    values.set(row_of("maxmemory").unwrap(), &["2mb".into()]).unwrap();
    config.replace(threads::IoThreadGate::<()>::new(1).enter_exclusive().proof(), values);
    assert_eq!(config.settings().replica_priority, 7);
    assert_eq!(config.settings().maxmemory_bytes, 2 << 20);
}

#[test]
fn every_accepted_number_and_choice_fits_its_field() {
    for (row, param) in PARAMS.iter().enumerate() {
        let extremes = match param.kind {
            ParamKind::Int(min, max)
            | ParamKind::Memory(min, max)
            | ParamKind::MemoryOrPercent(min, max)
            | ParamKind::Octal(min, max) => vec![ParamValue::Int(min), ParamValue::Int(max)],
            ParamKind::Bytes | ParamKind::BytesOrShare => vec![ParamValue::Unsigned(u64::MAX)],
            ParamKind::Choice(names) | ParamKind::Bool(names) => {
                names.iter().map(|&name| ParamValue::Text(name.into())).collect()
            }
            ParamKind::Text | ParamKind::Custom(_) => Vec::new(),
        };
        for value in extremes {
            let mut values = ParamValues::default();
            values.rows[row] = value.clone();
            let converted = std::panic::catch_unwind(|| Settings::from_values(&values));
            assert!(converted.is_ok(), "{}: {value:?}", param.name);
        }
    }
}

#[test]
fn no_two_rows_fill_the_same_field() {
    let mut seen = BTreeSet::new();
    for field in FIELDS.iter().filter(|field| !field.is_empty()) {
        assert!(seen.insert(field), "{field}");
    }
}

#[test]
fn every_tls_setting_reloads_the_certificates() {
    for (param, field) in PARAMS.iter().zip(FIELDS) {
        assert_eq!(
            param.on_change.contains(&ApplyAction::ReloadTls),
            field.starts_with("tls."),
            "{}",
            param.name
        );
    }
}

#[test]
fn reactions_run_once_in_their_order_and_only_for_changes() {
    let config = Config::new(ParamValues::default(), None);
    let mut new = config.change();
    for (name, value) in [("port", "1"), ("tls-port", "2"), ("loglevel", "notice"), ("timeout", "3")] {
        new.set(row_of(name).unwrap(), &[value.into()]).unwrap();
    }
    assert_eq!(Vec::from_iter(new.reactions()), [ApplyAction::ReloadTls, ApplyAction::Listen]);
}

#[test]
fn a_change_updates_derived_settings_and_can_be_undone() {
    let mut values = ParamValues::default();
    values.preset_private_networks();
    let (config, gate) = (Config::new(values, None), threads::IoThreadGate::<()>::new(1));
    let exclusive = gate.enter_exclusive();
    let state = || {
        let settings = config.settings();
        let maxmemory = config.text_of(row_of("maxmemory").unwrap());
        (maxmemory, settings.client_memory_limit_bytes, settings.admits_only_private)
    };
    let mut change = config.change();
    change.set(row_of("timeout").unwrap(), &["0".into()]).unwrap();
    assert!(change.is_empty());
    change.set(row_of("protected-mode").unwrap(), &["no".into()]).unwrap();
    assert!(!change.is_empty(), "the same value ends the preset");
    for (name, value) in [("maxmemory", "10000000"), ("maxmemory-clients", "10%")] {
        change.set(row_of(name).unwrap(), &[value.into()]).unwrap();
    }
    assert_eq!(state(), ("0".into(), 0, true));
    let (_, undo) = change.install(exclusive.proof());
    assert_eq!(state(), ("10000000".into(), 1_000_000, false));
    undo.install(exclusive.proof());
    assert_eq!(state(), ("0".into(), 0, true));
}

#[test]
fn each_directive_works_or_is_harmless_or_gives_a_warning_or_an_error() {
    for (row, (Directive { param, effect, .. }, field)) in directives().zip(FIELDS).enumerate() {
        let (name, config) = (param.name, Config::new(ParamValues::default(), None));
        let warns = ["yes", "no", "3", "65536", "best-effort", "return"].iter().any(|&value| {
            let mut new = config.change();
            field.is_empty()
                && new.set(row, &[value.into()]).is_ok()
                && new.warning_of_ignored().is_some_and(|warning| warning.contains(name))
        });
        assert_eq!(warns, effect == DirectiveSupport::IgnoredWithWarning, "{name}");
        let kinds = [!field.is_empty(), param.flags.harmless, warns, param.refusal.is_some()];
        assert_eq!(kinds.iter().filter(|&&applies| applies).count(), 1, "{name}: {kinds:?}");
    }
}

#[test]
fn sizes_have_the_forms_and_ranges_of_valkey() {
    let parse = |name, word: &str| {
        let param = &PARAMS[row_of(name).unwrap()];
        param.parse(&[word.to_owned()], &param.default_value()).ok().map(|value| value.to_text(param))
    };
    let most = u64::MAX.to_string();
    for name in ["commandlog-request-larger-than", "commandlog-reply-larger-than"] {
        let parsed = ["1mb", "-1", "-2", "-1kb", &most].map(|word| parse(name, word));
        assert_eq!(parsed, [Some("1048576".into()), Some("-1".into()), None, None, None]);
    }
    assert_eq!(parse("cluster-link-sendbuf-limit", &most), Some(most));
}
