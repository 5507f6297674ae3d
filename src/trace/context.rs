//! The IDs that place a span in a trace, and their text form, W3C's `traceparent`.

/// A span's place in a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The trace's ID.
    pub trace: u128,
    /// The span's ID.
    pub span: u64,
    /// Whether the trace is recorded.
    pub is_sampled: bool,
}

impl TraceContext {
    /// The parent of work that belongs to a request that is not traced.
    pub const UNSAMPLED: TraceContext = TraceContext { trace: 0, span: 0, is_sampled: false };

    /// Parses `00-TRACE-SPAN-FLAGS`. Later versions may have further fields.
    pub fn parse(text: &[u8]) -> Option<TraceContext> {
        let mut fields = str::from_utf8(text).ok()?.trim().split('-');
        let mut hex = |digits| {
            let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields.next().filter(|it| it.len() == digits && it.bytes().all(is_hex))?;
            u128::from_str_radix(field, 16).ok()
        };
        let (version, trace, span, flags) = (hex(2)?, hex(32)?, hex(16)? as u64, hex(2)?);
        let is_known = version != 0xff && (version > 0 || fields.next().is_none());
        let context = TraceContext { trace, span, is_sampled: flags & 1 == 1 };
        (is_known && trace != 0 && span != 0).then_some(context)
    }
}

#[cfg(test)]
mod tests {
    use super::TraceContext;

    #[test]
    fn only_valid_headers_are_parsed() {
        let parse = |version: &str, trace: u128, span: u64, rest: &str| {
            TraceContext::parse(format!("{version}-{trace:032x}-{span:016x}-{rest}").as_bytes())
        };
        let context = TraceContext { trace: 10, span: 11, is_sampled: true };
        assert_eq!([parse("00", 10, 11, "01"), parse("01", 10, 11, "03-x")], [Some(context); 2]);
        assert!(!parse("00", 1, 1, "00").unwrap().is_sampled);
        assert_eq!([parse("00", 0, 1, "01"), parse("00", 1, 0, "01")], [None; 2]);
        assert_eq!([parse("ff", 1, 1, "01"), parse("00", 1, 1, "01-x")], [None; 2]);
        assert_eq!([parse("+0", 1, 1, "01"), parse("00", 1, 1, "0A")], [None; 2]);
    }
}
