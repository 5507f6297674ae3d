//! CONFIG REWRITE: puts settings that were changed while the node ran into the file it was started
//! from. Comments, order and everything else in it stay. Knows TOML and files; which settings were
//! changed is the session's business.

use super::layers::read_file;
use super::{Config, Key, text};
use crate::acl::Definitions;
use crate::folder;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use toml_edit::{DocumentMut, Item, TomlError, Value};

/// Writes the values of `keys` in `config` to the file, all or none. A new file replaces the old
/// one in one step and with the same permissions, so that no reader and no crash ever sees half of
/// it.
///
/// # Errors
/// What the system says, or where the file is no longer one that a node would start with.
pub fn rewrite(path: &Path, config: &Config, keys: &[&'static Key]) -> Result<(), String> {
    change_file(path, |path, text| {
        keys.iter().try_fold(text, |text, key| with_value(path, &text, key, config))
    })
}

/// Like [`rewrite`], for `server.users`. Also empties `server.requirepass`, since the users
/// include the passwords of `default`.
///
/// # Errors
/// As [`rewrite`].
pub fn rewrite_users(path: &Path, users: &Definitions) -> Result<(), String> {
    let entry = |(name, rules)| toml::Value::String(format!("{name} {rules}"));
    let lines: Vec<String> = users.iter().map(|user| format!("    {},\n", entry(user))).collect();
    let list = format!("[\n{}]", lines.concat());
    change_file(path, |path, mut text| {
        if parse(path, &text)?.given.has("server.requirepass") {
            text = set(&text, "server.requirepass", "\"\"")?;
        }
        let text = set(&text, "server.users", &list)?;
        match parse(path, &text)?.users().as_ref() == Ok(users) {
            true => Ok(text),
            false => Err(format!("{}: cannot add server.users", path.display())),
        }
    })
}

fn change_file(
    path: &Path,
    change: impl FnOnce(&Path, String) -> Result<String, String>,
) -> Result<(), String> {
    let path = path.canonicalize().map_err(|e| e.to_string())?;
    // Reading a pipe would block forever, and it cannot be replaced.
    if !fs::metadata(&path).map_err(|e| e.to_string())?.is_file() {
        return Err(format!("{}: not a regular file", path.display()));
    }
    let read = text::read(&path).map_err(|e| e.to_string())?;
    replace_file(&path, change(&path, read)?.as_bytes())
}

/// Replaces a file in one step, keeping its permissions. A new file is readable only by its owner.
///
/// # Errors
/// What the system says, with advice where the cause is common.
pub fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), String> {
    // Replace the target of a link, not the link.
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    folder::replace(&path, bytes).map_err(|error| refusal(&path, &error))
}

/// Why nothing took the file's place. In containers it is often the way it is mounted.
fn refusal(path: &Path, error: &io::Error) -> String {
    let folder = path.parent().unwrap_or(Path::new("/")).display();
    match error.kind() {
        ErrorKind::ResourceBusy => format!(
            "{} is a mount point and cannot be replaced: mount its directory instead",
            path.display()
        ),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            format!("the node needs write access to the directory {folder}: {error}")
        }
        _ => error.to_string(),
    }
}

/// The settings in a file's text.
fn parse(path: &Path, text: &str) -> Result<Config, String> {
    let mut config = Config::default();
    read_file(&mut config, path, text).map_err(|error| error.to_string())?;
    Ok(config)
}

/// The text with this key as it is in `config`.
fn with_value(path: &Path, text: &str, key: &Key, config: &Config) -> Result<String, String> {
    let (before, value) = (parse(path, text)?, key.get(config));
    let overrides_cluster = config.given.in_cluster.contains(key.name);
    if key.get(&before) == value && (before.given.has(key.name) || !overrides_cluster) {
        return Ok(text.to_owned());
    }
    let is_right = |text: &String| parse(path, text).is_ok_and(|after| key.get(&after) == value);
    let changed = set(text, key.name, &value.toml()).ok().filter(is_right);
    changed.ok_or_else(|| format!("{}: cannot add {} to this file", path.display(), key.name))
}

/// Sets `section.name` to a value in TOML syntax, in a text that [`parse`] has accepted.
fn set(text: &str, key: &str, value: &str) -> Result<String, String> {
    let invalid = |error: TomlError| error.message().to_owned();
    let (section, name) = key.split_once('.').unwrap_or_default();
    let mut document: DocumentMut = text.parse().map_err(invalid)?;
    if !document.contains_key(section) {
        // A table that the library adds would precede the comments at the end of the file.
        let text = format!("{}\n\n[{section}]\n", text.trim_end());
        document = text.trim_start().parse().map_err(invalid)?;
    }
    let (item, mut value) =
        (&mut document[section][name], value.parse::<Value>().map_err(invalid)?);
    if let Some(old) = item.as_value() {
        value.decor_mut().clone_from(old.decor());
    }
    *item = Item::Value(value);
    Ok(document.to_string())
}

#[cfg(test)]
mod tests {
    use super::{refusal, rewrite};
    use crate::config::{Config, Key, MaxMemory};
    use crabcache_engine::engine::Policy;
    use std::io;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    /// The file's text after a limit of 100 MiB and a policy are written to it.
    fn rewritten(before: &str) -> Result<String, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("node.toml");
        std::fs::write(&path, before).expect("a file");
        let mut config = Config::default();
        config.memory.max_memory = MaxMemory::Bytes(100 << 20);
        config.memory.policy = Some(Policy::AllKeysLru);
        let keys = ["memory.max_memory", "memory.policy"].map(|k| Key::find(k).expect("a key"));
        rewrite(&path, &config, &keys)?;
        let left = std::fs::read_dir(folder.path()).expect("a folder").count();
        assert_eq!(left, 1, "a temporary file is left");
        Ok(std::fs::read_to_string(&path).expect("the file"))
    }

    #[test]
    fn comments_and_order_stay() {
        let before = "# ours\n[memory] # how much\npolicy = \"auto\" # which\n# much\n\
                      max_memory = '1GiB'\n\n[server]\nport = 0 # any\n";
        let after = "# ours\n[memory] # how much\npolicy = \"allkeys-lru\" # which\n# much\n\
                     max_memory = \"100MiB\"\n\n[server]\nport = 0 # any\n";
        assert_eq!(rewritten(before).as_deref(), Ok(after));
        assert_eq!(rewritten(after).as_deref(), Ok(after));
    }

    #[test]
    fn what_is_not_there_is_put_where_it_belongs() {
        let lines = "max_memory = \"100MiB\"\npolicy = \"allkeys-lru\"\n";
        for (before, after) in [
            ("", format!("[memory]\n{lines}")),
            ("[server]\nport = 0", format!("[server]\nport = 0\n\n[memory]\n{lines}")),
            ("[memory]\n[server]\n", format!("[memory]\n{lines}[server]\n")),
            ("[server]\n# port = 0\n", format!("[server]\n# port = 0\n\n[memory]\n{lines}")),
            ("[memory]", format!("[memory]\n{lines}")),
            (
                "[memory]\nmax_items = 5 # few\n\n[server]\n",
                format!("[memory]\nmax_items = 5 # few\n{lines}\n[server]\n"),
            ),
            (
                "memory.max_items = 5\n[server]\n",
                "memory.max_items = 5\nmemory.max_memory = \"100MiB\"\n\
                 memory.policy = \"allkeys-lru\"\n[server]\n"
                    .into(),
            ),
            (
                "memory = { max_items = 5 }\n",
                "memory = { max_items = 5 , max_memory = \"100MiB\" , policy = \"allkeys-lru\" }\n"
                    .into(),
            ),
        ] {
            assert_eq!(rewritten(before), Ok(after), "{before:?}");
        }
    }

    #[test]
    fn what_a_node_would_not_start_with_is_not_touched() {
        for broken in ["[memory", "[memory]\nmax_memory = 1\n", "[memory]\nnonsense = 1\n"] {
            assert!(rewritten(broken).is_err(), "{broken}");
        }
    }

    #[test]
    fn a_pipe_is_not_waited_for() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("pipe");
        let made = std::process::Command::new("mkfifo").arg(&path).status().expect("mkfifo");
        assert!(made.success());
        let key = Key::find("server.max_clients").expect("a key");
        let error = rewrite(&path, &Config::default(), &[key]).expect_err("a pipe");
        assert!(error.ends_with("pipe: not a regular file"), "{error}");
        assert!(rewrite(folder.path(), &Config::default(), &[key]).is_err());
    }

    #[test]
    fn a_mounted_file_is_called_so() {
        let told = |code| refusal(Path::new("/etc/node.toml"), &io::Error::from_raw_os_error(code));
        assert_eq!(
            told(libc::EBUSY),
            "/etc/node.toml is a mount point and cannot be replaced: mount its directory instead"
        );
        for code in [libc::EACCES, libc::EROFS] {
            assert!(told(code).starts_with("the node needs write access to the directory /etc:"));
        }
    }

    #[test]
    fn utf16_is_rewritten_as_utf8() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("node.toml");
        let utf16 = |text: &str| -> Vec<u8> {
            format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
        };
        std::fs::write(&path, utf16("[server]\r\nmax_clients = 9\r\n")).expect("a file");
        let mut config = Config::default();
        config.server.max_clients = 5;
        let key = Key::find("server.max_clients").expect("a key");
        assert_eq!(rewrite(&path, &config, &[key]), Ok(()));
        let after = std::fs::read(&path).expect("the file");
        assert_eq!(after, b"[server]\nmax_clients = 5\n");
    }

    #[test]
    fn permissions_and_links_stay() {
        let folder = tempfile::tempdir().expect("a folder");
        let (path, link) = (folder.path().join("node.toml"), folder.path().join("link.toml"));
        std::fs::write(&path, "").expect("a file");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o640)).expect("permissions");
        std::os::unix::fs::symlink(&path, &link).expect("a link");
        let mut config = Config::default();
        config.server.max_clients = 5;
        let key = Key::find("server.max_clients").expect("a key");
        assert_eq!(rewrite(&link, &config, &[key]), Ok(()));
        assert!(link.is_symlink());
        let mode = std::fs::metadata(&path).expect("the file").permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
        let text = std::fs::read_to_string(&path).expect("the file");
        assert_eq!(text, "[server]\nmax_clients = 5\n");
    }
}
