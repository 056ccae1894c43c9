//! The values and errors of expressions.

use balas_search::expression::{Expression, ResolvedOperand, UnresolvedName, Value};

const CASES: &str = r#"
    1 + 2 * 3 - 8 / 4 % 3 -> 5
    2 ^ 3 ^ 2 -1e2 -> 412
    1 / 3 -> 0.333333333333
    637387878524969984 * 10 -> 6373878785249699840
    -9007199254740993 -> -9007199254740993
    to_number("18446744073709551615") -> 18446744073709551615
    10000000000000000000 -> 10000000000000000000
    9007199254740993 > 9007199254740992 && "9007199254740993" == 9007199254740993 -> 1
    1 / 0 -> nan
    -inf < "2" && "10" < "9" && 1 != 'a' && null == NULL -> 1
    1 || 0 && 0 -> 1
    !exists(@none) || @none > 1 -> 1
    case(exists(@none), @none, 'it\'s') -> it's
    floor(-0.5) + ceil(0.5) + abs(-2) + sqrt(9) + log2(8) + log(exp(1)) -> 9
    abs("a") -> nan
    format("%s%% %s %s", 5, upper("a"), lower(1)) -> 5% A (null)
    format("%s,%s,%s", substr("hello", 1, -1), substr("hello", -1, 9), substr("hello", -9, 1)) -> ell,o,
    contains("banana", "a") + contains("a", "") + startswith("ab", "a") + strlen("é") -> 8
    split(" a ;;b-", ";", " -") -> a|b
    timefmt(-1) -> 1969-12-31T23:59:59Z
    timefmt(inf) -> (null)
    timefmt(month(1709251199), "%a %d %b %Y %T") -> Thu 01 Feb 2024 00:00:00
    format("%s %s %s", minute(90061), hour(90061), day(90061)) -> 90060 90000 86400
    format("%s %s %s %s %s", year(0), monthofyear(0), dayofyear(0), dayofmonth(0), dayofweek(0)) -> 1970 0 0 1 4
    parsetime("2024-02-29T23:59:59Z", "%FT%TZ") -> 1709251199
    timefmt(1709251199, "%c, %x, %X, %s %z %j") -> Thu Feb 29 23:59:59 2024, 02/29/24, 23:59:59, 1709251199 +0000 060
    parsetime("2024-3", "%Y-%m") -> 1709164800
    parsetime("30/02/23 7:05 PM and more", "%d/%m/%y %I:%M %p") -> 1677783900
    parsetime("2024-02-29 23:59:59 +0100", "%F %T %z") -> 1709251199
    parsetime("Thu Feb 29 23:59:59 2024 %x CET", "%c %%x %Z") -> 1709251199
    parsetime("2024-01-02T03:04:05+01:00", "%FT%T%z") -> 1704164645
    parsetime("9999-12-31", "%F") -> 253402214400
    year(1709251199000) -> 56134
    hour(1709251199000) -> 1709251196400
    parsetime("a", "a") -> -2209075200
    geodistance("13.361389,38.115556", 15.087269, 37.502669) -> 166274.26
    1 + "a" -> Could not convert value 'a' to a number
    strlen(1) -> Invalid type for argument 0 in function 'strlen'
    @none + 1 -> Could not find the value for a parameter name, consider using EXISTS if applicable for none
    1 + * 2 -> Syntax error at offset 4 near '* 2': expected a value
    (1 2) -> Syntax error at offset 3 near '2)': expected `)`
    1 + sin(1) -> Syntax error at offset 4 near 'sin(1)': unknown function
    abs() -> Syntax error at offset 0 near 'abs()': wrong number of arguments"#;

/// `@large` has a megabyte, and all other properties are missing.
fn result(text: &str) -> String {
    let row = [Value::Missing, Value::Text(vec![b'x'; 1 << 20])];
    let expression = Expression::parse(text.as_bytes(), &mut |name| {
        Ok(ResolvedOperand::Column(matches!(name, UnresolvedName::Property(b"large")).into()))
    });
    match expression.and_then(|expression| expression.evaluate(&row)) {
        Ok(value) => {
            String::from_utf8(Vec::from_iter(value.items().iter().map(Value::shown)).join(&b'|')).unwrap()
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn operators_and_functions_have_their_values() {
    for (text, expected) in CASES.lines().filter_map(|line| line.trim().split_once(" -> ")) {
        assert_eq!(result(text), expected, "{text}");
    }
}

#[test]
fn depth_and_size_are_limited() {
    assert_eq!(result(&format!("{}1", "1+".repeat(50_000))), "50001");
    assert_eq!(result(&format!("{}1{}", "abs(".repeat(254), "+0)".repeat(254))), "1");
    for opening in ["(", "!", "-", "1^", "abs("] {
        assert!(result(&opening.repeat(50_000)).ends_with("nested too deeply"), "{opening}");
    }
    assert!(result(&format!("format(''{})", ",@large".repeat(100))).contains("too many bytes"));
}
