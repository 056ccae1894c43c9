//! A `#[test]` that `balas_tests::missing::skip` can end. The test runner of Rust cannot skip a test that has begun.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Like the usual attribute, with the body inside `balas_tests::missing::run`.
#[proc_macro_attribute]
pub fn test(_: TokenStream, function: TokenStream) -> TokenStream {
    let mut signature: Vec<TokenTree> = function.into_iter().collect();
    let closure = Group::new(Delimiter::Parenthesis, after("||", signature.pop()));
    let body = Group::new(Delimiter::Brace, after("::balas_tests::missing::run", [closure.into()]));
    after("#[::core::prelude::v1::test]", signature.into_iter().chain([body.into()]))
}

fn after(code: &str, tokens: impl IntoIterator<Item = TokenTree>) -> TokenStream {
    code.parse::<TokenStream>().expect("valid code").into_iter().chain(tokens).collect()
}
