//! The line that shows, on a terminal only, that a run is alive.

use indicatif::{ProgressBar, ProgressStyle};

/// A line on standard error for the phase `name`. Its position is the number of requests, and its
/// message follows the rate. It disappears when it is dropped.
pub(super) fn progress(name: &'static str) -> ProgressBar {
    let style =
        ProgressStyle::with_template("{prefix}: {elapsed}, {pos} requests, {per_sec:0}{msg}");
    ProgressBar::no_length().with_style(style.expect("the template is valid")).with_prefix(name)
}
