//! Tests the rows that keys get, and the bounds of the table.

use super::{Counts, Node, PREFIX_BYTES_MAX, PrefixTable, Row, TABLE_ROWS_MAX};

fn table<K: AsRef<[u8]>>(keys: impl IntoIterator<Item = K>) -> PrefixTable {
    let (mut table, prefixes) = (PrefixTable::default(), ["v1".into(), "v1:img".into()]);
    let one = Counts { keys: 1, bytes: 1, ..Counts::default() };
    keys.into_iter().for_each(|key| table.add_key(&prefixes, key.as_ref(), &one));
    table
}

fn names(table: &PrefixTable) -> Vec<String> {
    table.rows().0.iter().map(|row| row.name.escape_ascii().to_string()).collect()
}

/// A word without digits that is different for each number.
fn word(number: u64) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
}

#[test]
fn keys_are_named_by_their_segments() {
    let long = format!("long:{}:end", "x".repeat(100));
    for (key, name) in [
        ("page:17", "page:*"),
        ("user:{a1}:cart", "user:*:cart"),
        ("a/b|c:d:e", "a/b|c:*"),
        ("plain", "plain"),
        ("thumb.7.png", "thumb.*"),
        ("key123", "key*"),
        ("s3:0a1b", "s3:*"),
        ("oauth2_token_9f", "oauth2_token_*"),
        ("abcdefab-0a1b", "*"),
        (":1:77", ":1:*"),
        (":12:a:b:c", ":12:a:b:c"),
        ("", ""),
        ("::", "::"),
        (&long, "long:*"),
        ("v1:page:3", "v1*"),
        ("v1:img:3", "v1:img*"),
    ] {
        assert_eq!(names(&table([key, name])), [name]);
    }
}

#[test]
fn a_segment_with_too_many_values_collapses() {
    let carts = |users| (0..users).map(|user| format!("user:{}:cart", word(user)));
    assert_eq!(names(&table(carts(32))).len(), 32);
    assert_eq!(names(&table(carts(33).chain((0..99).map(word)))), ["*", "user:*:cart"]);
}

#[test]
fn many_small_namespaces_do_not_hide_a_large_one() {
    let noise = |i| format!("{}:code", word(i));
    let mut sum = table((0..1000).flat_map(|i| [format!("page:{i}"), noise(i)]));
    sum.add_table(&table((0..1000).map(noise)));
    assert_eq!(names(&sum), ["*:code", "page:*"]);
    assert_eq!(sum.rows().0[1].counts.keys, 1000);
}

#[test]
fn rows_do_not_depend_on_how_keys_are_divided() {
    let key = |i: u64| format!("{}:{}:{}", word(i % 3), word(i % 35), word(i % (20 + i % 3 * 9)));
    let keys: Vec<_> = (0..400).map(key).collect();
    for len in [1, 50, 390] {
        let mut sum = PrefixTable::default();
        keys.chunks(len).rev().for_each(|part| sum.add_table(&table(part)));
        assert_eq!(sum.rows(), table(&keys).rows());
    }
}

/// The bound that the documentation states, for the longest names with the most segments.
#[test]
fn a_full_table_takes_less_than_256_kb() {
    fn bytes(node: &Node) -> usize {
        let row = |it: &Row| size_of::<Row>() + it.example.as_ref().map_or(0, |it| it.name.len());
        let own = node.text.len() + node.row.as_deref().map_or(0, row);
        let children: usize = node.children.iter().map(bytes).sum();
        own + node.children.capacity() * size_of::<Node>() + children
    }
    let key = |i: u64| {
        let delimiter = [':', '/', '|'][i as usize % 3];
        format!("{}{delimiter}{}:{}:{i:040}", word(i / 3 % 128), word(i), "xx_".repeat(18))
    };
    let table = table((0..2000).map(key));
    assert_eq!(table.rows, TABLE_ROWS_MAX);
    assert!((230_000..256_000).contains(&bytes(&table.root)), "{}", bytes(&table.root));
}

#[test]
fn a_million_binary_prefixes_stay_within_the_bounds() {
    fn nodes(node: &Node) -> usize {
        node.children.iter().map(|child| 1 + nodes(child)).sum()
    }
    let random = |i: u64| i.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes().repeat(9);
    // Few enough values in each segment that none collapses.
    let dense = |i: u64| {
        let [a, b, c] = [i % 100, i / 100 % 30, i / 3000 % 30].map(|value| 128 + value as u8);
        [a, b':', b, b'/', c]
    };
    let random_keys = testkit::scaled(1_000_000);
    let tables = [table((0..random_keys).map(random)), table((0..90_000).map(dense))];
    for (table, keys) in tables.iter().zip([random_keys, 90_000]) {
        let (rows, other) = table.rows();
        assert_eq!(rows.iter().filter(|row| !row.is_configured).count(), table.rows);
        assert!(table.rows <= TABLE_ROWS_MAX && nodes(&table.root) <= 4 * TABLE_ROWS_MAX);
        assert!(rows.iter().all(|row| row.name.len() <= PREFIX_BYTES_MAX + 4));
        assert_eq!(rows.iter().map(|row| row.counts.keys).sum::<u64>() + other.keys, keys);
    }
}

#[test]
fn many_first_segments_that_begin_alike_share_a_row() {
    let keys = |count| (0..count).flat_map(|i| [format!("tenant{i}:a"), format!("by_{}", word(i))]);
    assert_eq!(names(&table(keys(16))).len(), 32);
    let mut sum = table(keys(3));
    sum.add_table(&table(keys(2000).chain(["retry".into()])));
    assert_eq!(names(&sum), ["by_*", "tenant*:a", "retry"]);
}

#[test]
fn example_is_a_stored_key_if_the_row_has_any() {
    let mut table = table(["page:7", "page:5"]);
    for key in ["page:1", &format!("miss:{}", "1".repeat(60))] {
        table.add_key(&[], key.as_bytes(), &Counts { misses: 1, ..Counts::default() });
    }
    let examples: Vec<_> = table.rows().0.into_iter().filter_map(|row| row.example).collect();
    assert_eq!((&examples[0].name[..], examples[0].is_truncated), (&b"page:5"[..], false));
    assert_eq!((examples[1].name.len(), examples[1].is_truncated), (PREFIX_BYTES_MAX, true));
}

/// Keys of Celery, Django, Rails, Laravel, Sidekiq, BullMQ and others, with their rows. In a key,
/// `<16x8>` stands for 8 random digits in base 16.
const FRAMEWORKS: &[(&str, &str)] = &[
    // As written by Celery 5.7.
    ("celery-task-meta-<16x8>-<16x4>-4<16x3>-<16x4>-<16x12>", "celery-task-meta-*"),
    ("celery-taskset-meta-<16x8>-<16x4>-4<16x3>-<16x4>-<16x12>.j", "celery-taskset-meta-*"),
    // Django 5.2, without and with KEY_PREFIX.
    (":1:django.contrib.sessions.cache<36x32>", ":1:django.contrib.sessions.*"),
    (
        ":1:views.decorators.cache.cache_page..GET.<16x32>.<16x32>.en-us.UTC",
        ":1:views.decorators.cache.cache_page..GET.*",
    ),
    (
        "shop:1:views.decorators.cache.cache_header..<16x32>.en-us.America/Chicago",
        "shop:*:views.decorators.cache.cache_header..*",
    ),
    ("shop:1:template.cache.sidebar.<16x32>", "shop:*:template.cache.sidebar.*"),
    // Rails 6.1.
    ("views/products/_product:<16x32>/products/<10x4>-<10x20>", "views/products/_product:*"),
    ("products/<10x3>-<10x20>/price", "products/*/price"),
    ("products/query-<16x32>-1-<10x20>", "products/query-*"),
    ("_session_id:2::<16x64>", "_session_id:*::*"),
    // Laravel 8.83: a session and a tag's set.
    ("laravel_database_laravel_cache:<62x40>", "laravel_database_laravel_cache:*"),
    (
        "laravel_database_laravel_cache:<16x22>:standard_ref",
        "laravel_database_laravel_cache:*:standard_*",
    ),
    // Sidekiq 6.4.
    ("queue:mailers", "queue:mailers"),
    ("stat:processed:20<10x2>-<10x2>-<10x2>", "stat:processed:*"),
    // BullMQ 3.4 for Python.
    ("bull:{video}:<10x6>", "bull:{video}:*"),
    ("bull:emails:<10x6>:logs", "bull:emails:*:*"),
    // Further shapes, which were not taken from a running framework.
    ("laravel-database-laravel-cache-<62x40>", "laravel-database-laravel-cache-*"),
    ("j|<10x8>|<10x2>:<10x2>", "j|*|*:*"),
    ("sess:<64x32>", "sess:*"),
    ("sess_<16x26>", "sess_*"),
    ("oauth2:<16x32>", "oauth2:*"),
    ("i18n:<10x3>", "i18n:*"),
];

#[test]
fn keys_of_frameworks_get_recognisable_rows_among_random_keys() {
    const DIGITS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_";
    let mut random = 1_u64;
    let mut expand = |template: &str| {
        let mut key = Vec::new();
        for part in template.split('<') {
            let (field, text) = part.split_once('>').unwrap_or(("1x0", part));
            let (base, len) = field.split_once('x').unwrap();
            for _ in 0..len.parse().unwrap() {
                random = random.wrapping_mul(6364136223846793005).wrapping_add(1);
                key.push(DIGITS[(random >> 33) as usize % base.parse::<usize>().unwrap()]);
            }
            key.extend(text.bytes());
        }
        key
    };
    let mut sum = PrefixTable::default();
    for _node in 0..3 {
        let templates = FRAMEWORKS.iter().map(|(key, _)| *key).chain(["<64x22>"]);
        sum.add_table(&table(
            templates.cycle().take(1000 * (FRAMEWORKS.len() + 1)).map(&mut expand),
        ));
    }
    sum.fold_rare();
    let rows = sum.rows().0;
    for (_, name) in FRAMEWORKS {
        let row = rows.iter().find(|row| row.name == name.as_bytes()).expect(name);
        let start = name.split('*').next().unwrap().as_bytes();
        assert!((2970..=3000).contains(&row.counts.keys), "{name}: {:?}", row.counts);
        assert!(row.example.as_ref().is_some_and(|it| it.name.starts_with(start)), "{name}");
    }
    assert!(rows.len() <= FRAMEWORKS.len() + 3, "{:?}", names(&sum));
}
