//! Section `trace`: where spans are exported, and how many.

use super::value::{Expected, Kind, Raw};
use super::{ConfigError, Secret, Setting};
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Uri};

/// OpenTelemetry tracing.
#[derive(Clone, Debug, PartialEq)]
pub struct Trace {
    /// URL of a collector that accepts OTLP over HTTP; empty: tracing is off.
    pub endpoint: String,
    /// The share of requests without a trace context that are traced, from 0 to 1.
    pub sample: f64,
    /// Headers of each export, as `name=value`.
    pub headers: Vec<Secret>,
}

impl Default for Trace {
    fn default() -> Trace {
        Trace { endpoint: String::new(), sample: 0.001, headers: Vec::new() }
    }
}

impl Trace {
    /// The URL to which spans are posted, if tracing is on.
    pub fn url(&self) -> Option<Uri> {
        parse_url(&self.endpoint)
    }

    /// The headers that are sent with each export.
    ///
    /// # Errors
    /// A header is not `name=value`, or has characters that HTTP forbids.
    pub fn header_map(&self) -> Result<HeaderMap, ConfigError> {
        let parse = |header: &Secret| {
            let (name, value) = header.expose().split_once('=')?;
            Some((
                HeaderName::try_from(name.trim()).ok()?,
                HeaderValue::from_bytes(value.trim().as_bytes()).ok()?,
            ))
        };
        let reason = "trace.headers: expected entries such as \"authorization=Bearer TOKEN\"";
        let invalid = || ConfigError::Together { reason: reason.into() };
        self.headers.iter().map(|header| parse(header).ok_or_else(invalid)).collect()
    }
}

fn parse_url(text: &str) -> Option<Uri> {
    let base = text.trim_end_matches('/').trim_end_matches("/v1/traces");
    let url: Uri = format!("{base}/v1/traces").parse().ok()?;
    let (authority, host) = (url.authority()?.as_str(), url.host()?);
    let is_valid = matches!(url.scheme_str(), Some("http" | "https"))
        && !host.is_empty()
        && (authority == host || url.port_u16().is_some())
        && !text.contains(['@', '?', '#', '"', '\\']);
    is_valid.then_some(url)
}

/// The URL of a collector.
pub(super) struct CollectorUrl;

impl Kind<String> for CollectorUrl {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<String, Expected> {
        match raw {
            Raw::Text(text) if text.is_empty() || parse_url(text.trim()).is_some() => {
                Ok(text.trim().to_owned())
            }
            _ => {
                Err("a URL without credentials or query, such as \"http://collector:4318\"".into())
            }
        }
    }

    fn show(value: &String) -> Setting {
        Setting::Text(value.clone())
    }
}

/// A number from 0 to 1.
pub(super) struct Fraction;

impl Kind<f64> for Fraction {
    type Bound = ();

    fn read(raw: &Raw, (): ()) -> Result<f64, Expected> {
        let number = match raw {
            Raw::Text(text) | Raw::Other(text) => text.trim().parse().ok(),
            Raw::Integer(number) => Some(*number as f64),
            Raw::Boolean(_) | Raw::List(_) | Raw::Integers(_) => None,
        };
        let number = number.filter(|number| (0.0..=1.0).contains(number));
        number.ok_or_else(|| "a number from 0 to 1, such as 0.01".into())
    }

    fn show(value: &f64) -> Setting {
        Setting::Text(value.to_string())
    }
}
