//! Commands and replies: the result must not depend on how the bytes arrive.

use protocol::request::{self, ParseOutcome, RequestParser};
use protocol::{DecodeLimits, Decoder, ReplySkipper};

pub fn check(input: &[u8]) {
    let piece = 1 + input.len() % 7;
    for unauthenticated in [false, true] {
        let limits = request::RequestLimits { bulk_max: 1 << 20, unauthenticated };
        assert_eq!(commands(input, input.len(), &limits), commands(input, piece, &limits));
    }
    let whole = replies(input, input.len());
    assert_eq!(whole, replies(input, piece));
    assert!(skipped_replies(input) >= whole.0.len());
}

/// Returns the commands of bytes that arrive in pieces, and whether an error follows them.
fn commands(input: &[u8], piece: usize, limits: &request::RequestLimits) -> (Vec<Vec<Vec<u8>>>, bool) {
    let (mut commands, mut progress) = (Vec::new(), RequestParser::default());
    let (mut start, mut arrived) = (0, 0);
    loop {
        let buffer = &input[start..arrived];
        start += match progress.advance(buffer, limits) {
            Err(_) => return (commands, true),
            Ok(ParseOutcome::NeedMore) if arrived == input.len() => return (commands, false),
            Ok(ParseOutcome::NeedMore) => {
                arrived = input.len().min(arrived + piece);
                continue;
            }
            Ok(ParseOutcome::Nothing { consumed }) => consumed,
            Ok(ParseOutcome::Inline { consumed, args }) => {
                commands.push(args.as_argv().iter().map(<[u8]>::to_vec).collect());
                consumed
            }
            Ok(ParseOutcome::Command { consumed }) => {
                let argument = |&(from, to): &(u32, u32)| buffer[from as usize..to as usize].to_vec();
                commands.push(progress.ranges.iter().map(argument).collect());
                consumed
            }
        };
        progress.reset();
    }
}

/// The same for replies. They are returned as text, because NaN is not equal to itself.
fn replies(input: &[u8], piece: usize) -> (Vec<String>, bool) {
    let (mut replies, mut decoder) =
        (Vec::new(), Decoder::new(DecodeLimits { depth: 32, ..DecodeLimits::CLIENT }));
    let (mut start, mut arrived) = (0, 0);
    loop {
        let mut rest = &input[start..arrived];
        let decoded = decoder.decode(&mut rest);
        start = arrived - rest.len();
        match decoded {
            Err(_) => return (replies, true),
            Ok(Some(reply)) => replies.push(format!("{reply:?}")),
            Ok(None) if arrived == input.len() => return (replies, false),
            Ok(None) => arrived = input.len().min(arrived + piece),
        }
    }
}

fn skipped_replies(mut input: &[u8]) -> usize {
    let mut skipper = ReplySkipper::default();
    std::iter::from_fn(|| skipper.skip(&mut input).ok().flatten().map(drop)).count()
}
