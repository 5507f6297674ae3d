//! Values that resemble those of applications: they share their layout and vocabulary, and differ
//! in their numbers and in the order of their words. The same number gives the same value.

use std::fmt::Write;

const WORDS: &str = "account address basket blue cancelled card cotton customer delivery discount \
    express garden gift green invoice jacket kitchen lamp large leather medium morning order paid \
    parcel pending premium red refund review shipped shirt small standard summer table warranty \
    winter wooden wool";

/// Pseudo-random numbers that follow from `seed`.
fn numbers(mut seed: u64) -> impl FnMut() -> u64 {
    move || {
        seed = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (seed ^ seed >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ mixed >> 31
    }
}

fn phrase(next: &mut impl FnMut() -> u64, len: usize) -> String {
    let words = Vec::from_iter(WORDS.split(' '));
    Vec::from_iter((0..len).map(|_| words[next() as usize % words.len()])).join(" ")
}

/// A JSON row of about 500 bytes.
pub fn row(number: u64) -> Vec<u8> {
    let mut next = numbers(number);
    let (token, price, day) = (next(), next() % 100_000, next() % 28 + 1);
    let (title, note, etag) =
        (phrase(&mut next, 5), phrase(&mut next, 12), [next(), next(), next()]);
    format!(
        "{{\"id\":{number},\"token\":\"{token:016x}\",\"title\":\"{title}\",\
         \"price_cents\":{price},\"currency\":\"EUR\",\
         \"created_at\":\"2026-03-{day:02}T10:00:00Z\",\"is_available\":true,\
         \"warehouse\":{{\"country\":\"DE\",\"shelf\":{day}}},\
         \"image_url\":\"https://shop.example/images/{number}.jpg\",\"deleted_at\":null,\
         \"versions\":{etag:?},\"description\":\"{note}\"}}"
    )
    .into_bytes()
}

/// An HTML fragment of about 900 bytes, which has little in common with a [`row`].
pub fn fragment(number: u64) -> Vec<u8> {
    let mut next = numbers(number);
    let (id, mut html) = (next() % 1_000_000, String::new());
    let _ = write!(
        html,
        "<article class=\"card shadow rounded\" data-controller=\"preview\" id=\"post-{id}\">\
         <header><nav aria-label=\"Breadcrumb\"><a href=\"/forum\">Forum</a> &rsaquo; \
         <a href=\"/forum/latest\">Latest topics</a></nav><h2 class=\"heading\">{}</h2></header>\
         <section role=\"main\"><p>{}</p></section><footer><form method=\"post\" \
         action=\"/posts/{id}/vote\"><input type=\"hidden\" name=\"authenticity\" \
         value=\"{:016X}\"><button type=\"submit\" class=\"button primary\">Vote for this answer\
         </button></form><small>Moderators may edit or remove any contribution.</small>\
         <img loading=\"lazy\" width=\"48\" height=\"48\" alt=\"\" src=\"/avatars/{number}.png\">\
         </footer></article>",
        phrase(&mut next, 4).to_uppercase(),
        phrase(&mut next, 30).to_uppercase(),
        next(),
    );
    html.into_bytes()
}

/// A value of this length that does not shrink, for tests that count on the size of their data.
pub fn incompressible(len: usize) -> Vec<u8> {
    std::iter::repeat_with(|| fastrand::u8(..)).take(len).collect()
}

/// 512 bytes that do not shrink.
pub fn noise(number: u64) -> Vec<u8> {
    std::iter::repeat_with(numbers(number << 8)).take(64).flat_map(u64::to_le_bytes).collect()
}
