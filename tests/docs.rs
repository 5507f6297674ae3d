//! Checks that links to and within the documentation lead somewhere, that the index lists every
//! page, and that the pages for users stay short and name no commits.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Directories that hold generated or third-party files.
const GENERATED: &[&str] = &["target", "corpus", "artifacts", "node_modules", "__pycache__"];

/// The most words on a handwritten page for users, including its tables and examples.
const PAGE_WORDS_MAX: usize = 2500;

fn root() -> PathBuf {
    fs::canonicalize(env!("CARGO_MANIFEST_DIR")).expect("the repository exists")
}

/// Returns the UTF-8 files below a directory, with their contents.
fn text_files(directory: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("a readable directory") {
        let entry = entry.expect("a directory entry");
        let (path, kind) = (entry.path(), entry.file_type().expect("a file type"));
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_hidden = name.starts_with('.') && name != ".ci";
        // Cargo tags its target directories, whatever their names.
        let is_generated = GENERATED.contains(&&*name) || path.join("CACHEDIR.TAG").exists();
        if kind.is_dir() && !is_hidden && !is_generated {
            files.extend(text_files(&path));
        } else if kind.is_file()
            && let Ok(text) = fs::read_to_string(&path)
        {
            files.push((path, text));
        }
    }
    files
}

fn pages(directory: &Path) -> impl Iterator<Item = (PathBuf, String)> {
    text_files(directory).into_iter().filter(|(path, _)| path.extension() == Some("md".as_ref()))
}

/// Returns the lines of a page that are outside fenced code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut in_block = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        !in_block && !is_fence
    })
}

/// Returns the targets of a page's inline links and images, except URLs.
fn links(page: &str) -> Vec<String> {
    let text = prose(page).collect::<Vec<_>>().join("\n");
    let outside_code = text.split("\n\n").flat_map(|paragraph| paragraph.split('`').step_by(2));
    outside_code
        .flat_map(|part| part.split("](").skip(1))
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
        .map(str::to_owned)
        .collect()
}

/// Returns the anchors that GitHub generates for a page's headings.
fn anchors(page: &str) -> Vec<String> {
    let mut counts = BTreeMap::new();
    prose(page)
        .filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '))
        .map(|heading| {
            let mut anchor = heading.trim().to_lowercase().replace(' ', "-");
            anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
            match *counts.entry(anchor.clone()).and_modify(|count| *count += 1).or_insert(0) {
                0 => anchor,
                repeats => format!("{anchor}-{repeats}"),
            }
        })
        .collect()
}

/// Returns the paths into the documentation that a text names, relative to the repository.
fn doc_paths(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.-_#".contains(c))
        .map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/"))
}

/// Returns the file that a link on a page leads to, if both the file and the anchor exist.
fn resolve(page: &Path, link: &str) -> Option<PathBuf> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent()?.join(file) };
    let target = fs::canonicalize(target).ok()?;
    let has_anchor = anchor.is_empty()
        || anchors(&fs::read_to_string(&target).ok()?).iter().any(|known| known == anchor);
    has_anchor.then_some(target)
}

#[test]
fn relative_links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for (path, page) in pages(&root()) {
        let dead = links(&page).into_iter().filter(|link| resolve(&path, link).is_none());
        broken.extend(dead.map(|link| format!("{}: {link}", path.display())));
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

#[test]
fn doc_paths_in_code_and_configuration_exist() {
    let readme = root().join("README.md");
    let mut broken = Vec::new();
    for (path, text) in text_files(&root()) {
        let dead = doc_paths(&text).filter(|name| resolve(&readme, name).is_none());
        broken.extend(dead.map(|name| format!("{}: {name}", path.display())));
    }
    assert!(broken.is_empty(), "missing pages: {broken:#?}");
}

/// A page belongs in the nearest `README.md` in or above its directory.
#[test]
fn every_page_is_in_its_index() {
    let mut missing = Vec::new();
    for (path, _) in pages(&root().join("docs")) {
        let mut candidates = path.ancestors().map(|directory| directory.join("README.md"));
        let index = candidates.find(|index| *index != path && index.exists()).unwrap();
        let listed = links(&fs::read_to_string(&index).unwrap());
        if !listed.iter().any(|link| resolve(&index, link).as_ref() == Some(&path)) {
            missing.push(format!("{} is not in {}", path.display(), index.display()));
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Returns the handwritten pages of the manual, without its internals.
fn user_pages() -> impl Iterator<Item = (PathBuf, String)> {
    let all: Vec<_> = pages(&root().join("docs")).collect();
    all.into_iter().filter(|(path, page)| {
        !path.starts_with(root().join("docs/internals")) && !page.starts_with("<!-- Generated")
    })
}

#[test]
fn user_pages_are_short() {
    let mut long = Vec::new();
    for (path, page) in user_pages() {
        let words = page.split_whitespace().filter(|it| it.contains(char::is_alphanumeric)).count();
        if words > PAGE_WORDS_MAX {
            long.push(format!("{}: {words} words", path.display()));
        }
    }
    assert!(long.is_empty(), "split these pages, or move mechanisms to the internals: {long:#?}");
}

#[test]
fn user_pages_name_no_commits() {
    let is_commit = |word: &&str| {
        matches!(word.len(), 7 | 8 | 40)
            && word.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
            && word.contains(char::is_numeric)
            && word.contains(char::is_lowercase)
    };
    let mut found = Vec::new();
    for (path, page) in user_pages() {
        let words = prose(&page).flat_map(|line| line.split([' ', ',', '.', '(', ')']));
        found.extend(words.filter(is_commit).map(|word| format!("{}: {word}", path.display())));
    }
    assert!(found.is_empty(), "name releases by their version numbers: {found:#?}");
}

#[test]
fn parser_finds_links_headings_and_paths() {
    let page = "# `a_b`: C, d\n[`x`](one.md#top) `f[0](y)` [z](https://example.com)\n\
                ```sh\n# comment [x](no.md)\n```\n## Again\n![](two.png)\n## Again\n";
    assert_eq!(links(page), ["one.md#top", "two.png"]);
    assert_eq!(anchors(page), ["a_b-c-d", "again", "again-1"]);
    assert!(doc_paths("See ../docs/. Not example.com/docs/other.").eq(["docs/"]));
}

#[test]
fn missing_files_and_headings_do_not_resolve() {
    let readme = root().join("README.md");
    assert_eq!(resolve(&readme, "#crabcache"), Some(readme.clone()));
    assert_eq!(resolve(&readme, "#no-such-heading"), None);
    assert_eq!(resolve(&readme, "no-such-page.md"), None);
}
