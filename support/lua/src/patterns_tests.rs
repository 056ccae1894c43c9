use super::*;

/// Returns the first match and its captures.
fn matched(subject: &str, pattern: &str) -> Result<Option<Vec<String>>, MatchError> {
    let meter = Rc::new(ResourceMeter::new());
    let mut work = MatchScratch::new(&meter);
    let pattern = Pattern::new(pattern.as_bytes(), true, &meter)?;
    let Some(whole) = pattern.find(subject.as_bytes(), 0, &mut work, &meter)? else { return Ok(None) };
    let mut found = vec![subject[whole.clone()].to_owned()];
    for capture in work.captures() {
        found.push(match *capture {
            Capture::Closed { start, end } => subject[start..end].to_owned(),
            Capture::Position(at) => at.to_string(),
            Capture::Open { .. } => "open".to_owned(),
        });
    }
    Ok(Some(found))
}

#[test]
fn patterns_match_as_in_lua() {
    let cases: &[(&str, &str, Option<&[&str]>)] = &[
        ("hello world", "o w", Some(&["o w"])),
        ("key = value", "^(%w+)%s*=%s*(%w+)$", Some(&["key = value", "key", "value"])),
        ("aaab", "a-b", Some(&["aaab"])),
        ("aaab", "a*ab", Some(&["aaab"])),
        ("x(a(b)c)y", "%b()", Some(&["(a(b)c)"])),
        ("THE (quick) fox", "%f[%a]%a+%f[%A]", Some(&["THE"])),
        ("abcabc", "(abc)%1", Some(&["abcabc", "abc"])),
        ("abc", "()b()", Some(&["b", "1", "2"])),
        ("a]b", "[]]", Some(&["]"])),
        ("a-b", "[a%-]+", Some(&["a-"])),
        ("a$b", "a$b", Some(&["a$b"])),
        ("abc", "b\0ignored", Some(&["b"])),
        ("abc", "b(c", Some(&["bc", "open"])),
        ("abc", "^b", None),
        ("abc", "abcd?$", Some(&["abc"])),
    ];
    for &(subject, pattern, expected) in cases {
        let expected = expected.map(|texts| texts.iter().map(|text| text.to_string()).collect());
        assert_eq!(matched(subject, pattern), Ok(expected), "{pattern} in {subject}");
    }
}

#[test]
fn wrong_patterns_have_the_errors_of_lua() {
    for (pattern, error) in [
        ("%", "malformed pattern (ends with '%')"),
        ("[a", "malformed pattern (missing ']')"),
        ("%f", "missing '[' after '%f' in pattern"),
        ("%b(", "unbalanced pattern"),
        (")", "invalid pattern capture"),
        ("%1", "invalid capture index"),
        (&"()".repeat(33), "too many captures"),
    ] {
        assert_eq!(matched("abc", pattern), Err(MatchError::Pattern(error)), "{pattern}");
    }
}

#[test]
fn deep_patterns_have_a_limit() {
    let subject = "a".repeat(300_000);
    assert!(matched(&subject, &"a?".repeat(60_000)).is_ok_and(|found| found.is_some()));
    assert_eq!(matched(&subject, &"a?".repeat(250_000)), Err(MatchError::Pattern("pattern too complex")));
}

#[test]
fn a_text_is_found_across_the_windows_of_the_search() {
    let meter = ResourceMeter::new();
    for (len, at) in [(0, 0), (2, 2 * CHUNK_LEN - 1), (5, 3 * CHUNK_LEN), (CHUNK_LEN + 7, 2 * CHUNK_LEN - 3)]
    {
        let wanted = if len == 0 { String::new() } else { "a".repeat(len - 1) + "b" };
        let text = "a".repeat(at % 7) + &"c".repeat(at - at % 7) + &wanted + "a";
        assert_eq!(find_text(&meter, wanted.as_bytes(), text.as_bytes()), Ok(Some(at)), "{len} bytes");
        assert_eq!(find_text(&meter, (wanted + "x").as_bytes(), text.as_bytes()), Ok(None), "{len} bytes");
    }
}
