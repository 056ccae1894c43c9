//! The `#[test]` attribute of test programs that use `balas_tests::runner`.

use proc_macro::TokenStream;

/// Registers a function as a test.
#[proc_macro_attribute]
pub fn test(_: TokenStream, function: TokenStream) -> TokenStream {
    let mut from_keyword = function.clone().into_iter().skip_while(|token| token.to_string() != "fn");
    let name = from_keyword.nth(1).expect("#[test] is followed by a function");
    let registration = format!(
        "::balas_tests::runner::submit! {{
            ::balas_tests::runner::Test {{ path: concat!(module_path!(), \"::{name}\"), function: {name} }}
        }}"
    );
    TokenStream::from_iter([function, registration.parse().expect("valid code")])
}
