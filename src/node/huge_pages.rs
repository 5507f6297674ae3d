//! Keeps transparent huge pages out of the heap. Where the kernel's setting is `always`, its
//! `khugepaged` would otherwise refill the gaps that the allocator has returned.
//!
//! mimalloc can opt out only the whole process, which would take the engine's huge pages too, and
//! it does not report its mappings. So all anonymous mappings opt out, as the engine's own do
//! except while it requests a huge page.

use crabcache_common::metrics::Process;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The size of the address space when the mappings were last read.
static SEEN_VIRTUAL_BYTES: AtomicU64 = AtomicU64::new(0);

/// Opts out the present mappings, if they have changed. Call it regularly.
pub(super) fn opt_out() {
    let bytes = Process::usage().virtual_bytes;
    if SEEN_VIRTUAL_BYTES.swap(bytes, Relaxed) == bytes {
        return;
    }
    let maps = std::fs::read("/proc/self/maps").unwrap_or_default();
    for range in String::from_utf8_lossy(&maps).lines().filter_map(anonymous_range) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: this advice changes no contents, so the range may have been unmapped or reused.
        unsafe { libc::madvise(start, range.len(), libc::MADV_NOHUGEPAGE) };
    }
}

/// The addresses in a line of `/proc/self/maps`, unless it maps a file or belongs to the kernel.
fn anonymous_range(line: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let address = |text| usize::from_str_radix(text, 16).ok();
    let is_anonymous = fields.nth(4).is_none_or(|it| it == "[heap]" || it.starts_with("[anon:"));
    is_anonymous.then_some(address(start)?..address(end)?)
}

#[cfg(test)]
mod tests {
    use super::anonymous_range;

    #[test]
    fn only_anonymous_mappings_opt_out() {
        let range = |name| anonymous_range(&format!("1000-a000 rw-p 00000000 00:00 0     {name}"));
        assert!(["", "[heap]", "[anon:mimalloc]"].iter().all(|it| range(it) == Some(4096..40960)));
        assert!(["[vdso]", "/crabcache"].iter().all(|it| range(it).is_none()));
    }
}
