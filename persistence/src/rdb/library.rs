//! Detects function libraries that only Valkey can load, by scanning their tokens without running them.

/// Returns the library name from the `name=` option on the shebang line, or an empty slice if there is none.
pub fn name(code: &[u8]) -> &[u8] {
    let line = code.split(|&byte| byte == b'\n').next().unwrap_or_default();
    let is_name = |word: &&[u8]| word.get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"name="));
    line.split(u8::is_ascii_whitespace).find(is_name).map_or(&[], |word| &word[5..])
}

/// Returns whether a library needs the Valkey-only global `server` in order to load: that is, whether it uses `server`
/// at the top level or calls `server.register_function`.
pub fn needs_server_global(code: &[u8]) -> bool {
    finds_server_global(code, false)
}

/// Like [`needs_server_global`], but also considers the code that runs when a function is called.
pub fn uses_server_global(code: &[u8]) -> bool {
    finds_server_global(code, true)
}

fn finds_server_global(code: &[u8], includes_functions: bool) -> bool {
    let body = &code[code.iter().position(|&byte| byte == b'\n').unwrap_or(code.len())..];
    let tokens: Vec<&[u8]> = LuaTokens(body).collect();
    let token = |at: usize| tokens.get(at).copied().unwrap_or_default();
    // For each open block: whether it is a function.
    let mut blocks = Vec::new();
    let mut open_functions = 0_usize;
    // The block depth at which a local variable named `server` was declared, if one is in scope.
    let mut declared_in = None;
    let mut is_declaring = false;
    for (at, &word) in tokens.iter().enumerate() {
        let before = token(at.wrapping_sub(1));
        is_declaring = match before {
            b"local" | b"for" | b"function" => true,
            b"," | b"(" | b"." | b":" => is_declaring,
            _ => is_declaring && matches!(word, b"," | b"(" | b"." | b":"),
        };
        match word {
            b"function" | b"if" | b"do" | b"repeat" => {
                blocks.push(word == b"function");
                open_functions += usize::from(word == b"function");
            }
            b"end" | b"until" => {
                open_functions -= usize::from(blocks.pop() == Some(true));
                declared_in = declared_in.filter(|&depth| depth <= blocks.len());
            }
            b"server" if declared_in.is_none() && !matches!(before, b"." | b":") => {
                let is_assigned = token(at + 1) == b"=";
                if is_declaring {
                    // In `local server = server`, the right side still refers to the global.
                    declared_in = (!is_assigned || token(at + 2) != b"server").then_some(blocks.len());
                } else if !is_assigned
                    && (includes_functions || open_functions == 0 || token(at + 2) == b"register_function")
                {
                    return true;
                }
            }
            _ => {}
        }
    }
    false
}

/// An iterator over Lua tokens, skipping comments.
struct LuaTokens<'a>(&'a [u8]);

impl<'a> Iterator for LuaTokens<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
        loop {
            let code = self.0.trim_ascii_start();
            let len = match code {
                [] => return None,
                [b'-', b'-', rest @ ..] => {
                    2 + long_string_len(rest)
                        .unwrap_or_else(|| rest.iter().take_while(|&&byte| byte != b'\n').count())
                }
                [b'"' | b'\'', ..] => quoted_len(code),
                [b'.', b'.', ..] | [b'=', b'=', ..] => 2,
                [first, ..] if is_letter(first) => code.iter().take_while(|byte| is_letter(byte)).count(),
                _ => long_string_len(code).unwrap_or(1),
            };
            let (token, rest) = code.split_at(len);
            self.0 = rest;
            if !token.starts_with(b"--") {
                return Some(token);
            }
        }
    }
}

/// Returns the length of the string at the beginning of `code`, with its quotes.
fn quoted_len(code: &[u8]) -> usize {
    let mut at = 1;
    while at < code.len() && code[at] != code[0] {
        at += if code[at] == b'\\' { 2 } else { 1 };
    }
    code.len().min(at + 1)
}

/// Returns the length of a string like `[=[text]=]`, if `code` begins with one.
fn long_string_len(code: &[u8]) -> Option<usize> {
    let level = |bytes: &[u8]| bytes.iter().take_while(|&&byte| byte == b'=').count();
    let opened = level(code.strip_prefix(b"[")?);
    if code.get(opened + 1) != Some(&b'[') {
        return None;
    }
    let closes = |&at: &usize| {
        code[at] == b']' && level(&code[at + 1..]) == opened && code.get(at + opened + 1) == Some(&b']')
    };
    Some((opened + 2..code.len()).find(closes).map_or(code.len(), |at| at + opened + 2))
}
