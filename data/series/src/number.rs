//! Sample values as text.

/// Parses a finite number in the syntax of JSON, or `nan`.
pub fn parse_value(text: &[u8]) -> Option<f64> {
    let digits = |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let (whole, rest) = unsigned.split_at(digits(unsigned));
    if whole.is_empty() {
        return text.strip_prefix(b"+").unwrap_or(unsigned).eq_ignore_ascii_case(b"nan").then_some(f64::NAN);
    }
    if matches!(whole, [b'0', _, ..]) || rest.strip_prefix(b".").is_some_and(|fraction| digits(fraction) == 0)
    {
        return None;
    }
    str::from_utf8(text).ok()?.parse().ok().filter(|value: &f64| value.is_finite())
}

/// Appends a value as Redis writes it in RESP2: in full from 1 to below 10¹⁶, and otherwise like `5E-1`.
pub fn append_value(out: &mut Vec<u8>, value: f64) {
    if value.is_nan() {
        return out.extend_from_slice(b"NaN");
    }
    out.extend(value.is_sign_negative().then_some(b'-'));
    let (value, mut buffer) = (value.abs(), zmij::Buffer::new());
    if value.is_infinite() {
        out.extend_from_slice(b"Infinity");
    } else if value < 1e16 && value as u64 as f64 == value {
        out.extend_from_slice(itoa::Buffer::new().format(value as u64).as_bytes());
    } else if (1.0..1e16).contains(&value) {
        out.extend_from_slice(buffer.format_finite(value).as_bytes());
    } else {
        // This is either `0.00ddd` or `d.ddde-7`.
        let text = buffer.format_finite(value).as_bytes();
        let zeros = text.iter().take_while(|byte| matches!(byte, b'0' | b'.')).count();
        if zeros == 0 {
            return out.extend(text.iter().filter(|&&byte| byte != b'+').map(u8::to_ascii_uppercase));
        }
        out.push(text[zeros]);
        out.extend((text.len() > zeros + 1).then_some(b'.'));
        out.extend_from_slice(&text[zeros + 1..]);
        out.extend_from_slice(&[b'E', b'-', b'0' + zeros as u8 - 1]);
    }
}
