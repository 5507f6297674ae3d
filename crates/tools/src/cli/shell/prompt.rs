//! The interactive prompt, on the line editor rustyline.

use super::completion::{Commands, help};
use super::history::HistoryFile;
use super::output::note;
use super::request::Request;
use super::session::Session;
use crate::cli::say;
use crate::limits::SHELL_HISTORY_LINES_MAX;
use crabcache_common::config::host_and_port;
use rustyline::error::ReadlineError;
use rustyline::history::MemHistory;
use rustyline::{Behavior, CompletionType, Config, Editor};

struct Prompt {
    editor: Editor<Commands, MemHistory>,
    file: Option<HistoryFile>,
}

/// Runs commands until the user leaves.
pub(super) fn run(session: &mut Session, file: Option<HistoryFile>) -> rustyline::Result<()> {
    let mut prompt = Prompt::new(file)?;
    session.is_interactive = true;
    loop {
        let text = match prompt.editor.readline(session.prompt().as_str()) {
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(()),
            text => text?,
        };
        // Pasted text can have several lines. Those after a failure are not run.
        for line in text.lines().map(str::trim_ascii).filter(|line| !line.is_empty()) {
            let request = Request::parse(line.as_bytes());
            prompt.remember(line, request.as_ref().ok())?;
            let result = match request {
                Ok(it) if it.has_word(0, "quit") || it.has_word(0, "exit") => return Ok(()),
                Ok(it) => prompt.execute(session, &it),
                Err(reason) => Err(reason.to_owned()),
            };
            if let Err(reason) = result {
                note(&format!("crabcache: {reason}"));
                break;
            }
        }
    }
}

impl Prompt {
    fn new(file: Option<HistoryFile>) -> rustyline::Result<Prompt> {
        let config = Config::builder()
            .max_history_size(SHELL_HISTORY_LINES_MAX)?
            .completion_type(CompletionType::List)
            // Keeps the prompt out of redirected output.
            .behavior(Behavior::PreferTerm)
            .build();
        let history = MemHistory::with_config(&config);
        let mut editor = Editor::with_history(config, history)?;
        editor.set_helper(Some(Commands));
        for line in file.iter().flat_map(HistoryFile::load) {
            editor.add_history_entry(line)?;
        }
        Ok(Prompt { editor, file })
    }

    /// A line that is no known command may be a mistyped AUTH, so it stays out of the file. It can
    /// still be recalled and corrected.
    fn remember(&mut self, line: &str, request: Option<&Request>) -> rustyline::Result<()> {
        let has_secret = request.and_then(|it| it.split_count().1.has_secret());
        let is_new = has_secret != Some(true) && self.editor.add_history_entry(line)?;
        if is_new && has_secret == Some(false) {
            // Containers often have no writable home directory, which is not worth a warning.
            self.file = self.file.take().filter(|file| file.append(line).is_ok());
        }
        Ok(())
    }

    fn execute(&mut self, session: &mut Session, request: &Request) -> Result<(), String> {
        if request.has_word(0, "help") {
            say(&help(&request.words[1..]));
        } else if request.has_word(0, "clear") {
            self.editor.clear_screen().map_err(|error| error.to_string())?;
        } else if request.has_word(0, "connect") {
            let address = address(&request.words[1..]).ok_or("expected `connect HOST PORT`")?;
            session.connect_to(address).map_err(|failure| failure.to_string())?;
        } else if !request.words.is_empty() {
            let (times, request) = request.split_count();
            for _ in 0..times {
                session.run(&request).map_err(|failure| failure.to_string())?;
                // Ctrl-C disconnects, also if the reply has arrived already.
                if !session.is_connected() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// The address in the arguments of `connect`.
fn address(words: &[Vec<u8>]) -> Option<String> {
    let [host, port] = words else { return None };
    Some(host_and_port(str::from_utf8(host).ok()?, str::from_utf8(port).ok()?.parse().ok()?))
}
