//! Output to the terminal: data goes to standard output, everything else to standard error.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use tercet_client::{ApiError, Outcome, Reason};
use tercet_text::{visible_json, visible_lines};

/// An error with an exit code of its own.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

/// Converts an error of the API. The exit code is 4 if the values may have been appended, 3 if a
/// later attempt may succeed, and 1 otherwise.
pub(crate) fn api_failure(error: &ApiError) -> anyhow::Error {
    // The stream was deleted with whatever was appended, so a repetition is refused again.
    let is_stream_gone = matches!(error.reason, Reason::NotFound | Reason::Recreated);
    let code = match (error.outcome, error.is_retryable()) {
        (Outcome::Unknown, _) if is_stream_gone => 1,
        (Outcome::Unknown, _) => 4,
        (Outcome::NotAppended, true) => 3,
        (Outcome::NotAppended, false) => 1,
    };
    Failure::new(code, error.to_string()).into()
}

/// Converts the error of a request that changes nothing, and therefore has no outcome.
pub(crate) fn read_failure(error: &ApiError) -> anyhow::Error {
    let may_pass = error.is_retryable() || error.outcome == Outcome::Unknown;
    Failure::new(if may_pass { 3 } else { 1 }, format!("{} ({})", error.message, error.reason))
        .into()
}

/// Converts the error of a change that is safe to repeat, as [`api_failure`] does.
pub(crate) fn change_failure(error: &ApiError) -> anyhow::Error {
    if (error.outcome, error.reason) == (Outcome::NotAppended, Reason::Deadline) {
        return Failure::new(1, format!("{error}: see tercet explain")).into();
    }
    if error.outcome == Outcome::NotAppended {
        return api_failure(error);
    }
    let ApiError { message, reason, .. } = error;
    let why = format!(
        "{message} ({reason}, outcome unknown: it may be done, or may still happen; it is safe to repeat)"
    );
    Failure::new(4, why).into()
}

/// Returns whether standard output is a terminal.
pub(crate) fn goes_to_a_terminal() -> bool {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    *IS_TERMINAL
}

static OUTLIVES_READER: AtomicBool = AtomicBool::new(false);

/// Lets a command go on when the reader of its output has gone, because its exit code is a verdict.
pub(crate) fn outlive_reader() {
    OUTLIVES_READER.store(true, Ordering::Relaxed);
}

/// Prints a line of data. Fails if the reader of the output went away, which is not an error of the
/// program: see [`is_broken_pipe`].
pub(crate) fn line(text: impl AsRef<[u8]>) -> io::Result<()> {
    let text = text.as_ref();
    let escaped = goes_to_a_terminal().then(|| visible_json(&String::from_utf8_lossy(text)));
    let mut out = io::stdout().lock();
    match out
        .write_all(escaped.as_ref().map_or(text, String::as_bytes))
        .and_then(|()| out.write_all(b"\n"))
    {
        Err(error)
            if error.kind() == io::ErrorKind::BrokenPipe
                && OUTLIVES_READER.load(Ordering::Relaxed) =>
        {
            Ok(())
        }
        written => written.map_err(write_failure),
    }
}

/// Prints data as it is, without a buffer. `Stdout` would report success if it is not open for writing.
pub(crate) fn data(bytes: &[u8]) -> io::Result<()> {
    let out = io::stdout().as_fd().try_clone_to_owned();
    out.and_then(|out| File::from(out).write_all(bytes)).map_err(write_failure)
}

/// Prints the result of a submit. If that fails, the error has the result, so that nobody submits again.
pub(crate) fn receipt(text: &str) -> anyhow::Result<()> {
    line(text).with_context(|| format!("the result is `{text}`, but it was not printed"))
}

/// Syncs the file that standard output goes to.
pub(crate) fn sync() -> io::Result<()> {
    rustix::fs::fsync(io::stdout()).map_err(|error| write_failure(error.into()))
}

/// Names standard output in an error. A full disk could otherwise be taken for that of a node.
fn write_failure(error: io::Error) -> io::Error {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let advice = if is_full { "; make room where it goes, or send it elsewhere" } else { "" };
    io::Error::new(error.kind(), format!("cannot write to standard output: {error}{advice}"))
}

/// Prints lines for people, in which a user's value or script may stand.
pub(crate) fn text(text: impl AsRef<str>) -> io::Result<()> {
    line(visible_lines(text.as_ref()).as_bytes())
}

/// Prints a sentence for people on standard error.
pub(crate) fn note(text: &str) {
    note_raw(&visible_lines(text));
}

fn note_raw(text: &str) {
    // If standard error has no reader, this failure cannot be reported either.
    let _ = writeln!(io::stderr().lock(), "{}", wrapped(text, &io::stderr()));
}

/// Breaks long lines between words, if the text goes to a terminal.
pub(crate) fn wrapped(text: &str, stream: &(impl IsTerminal + AsFd)) -> String {
    let size = rustix::termios::tcgetwinsize(stream).ok().filter(|_| stream.is_terminal());
    match size.map(|size| usize::from(size.ws_col)) {
        None | Some(0) => text.to_owned(),
        Some(width) => {
            let options = textwrap::Options::new(width).subsequent_indent("  ");
            let lines = text.split('\n').map(|line| textwrap::fill(line, &options));
            lines.collect::<Vec<_>>().join("\n")
        }
    }
}

pub(crate) fn error(text: &str) {
    let mark = if has_colors(&io::stderr()) { "\x1b[31merror:\x1b[0m" } else { "error:" };
    note_raw(&format!("{mark} {}", visible_lines(text)));
}

/// Returns whether to print colors: on a terminal, unless `NO_COLOR` is set.
pub(crate) fn has_colors(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Returns whether the error means that the reader of the output went away, as in
/// `tercet read | head -1`.
pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    error.chain().any(|cause| cause.downcast_ref::<io::Error>().is_some_and(broken))
}

/// Returns a value as people read it. Bytes that are not readable text are escaped as in
/// `values.log`.
pub(crate) fn shown(value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    tercet_replica::escape_line(value, &mut out);
    out
}

/// Returns whether standard output is a file. Only then is a progress bar useful: a terminal shows
/// the data itself, and the program that reads a pipe may write to the terminal, too.
pub(crate) fn goes_to_a_file() -> bool {
    let stat = rustix::fs::fstat(io::stdout());
    stat.is_ok_and(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode).is_file())
}

/// Returns a progress bar on standard error, or a hidden one if standard error is not a terminal.
pub(crate) fn progress(length: u64, what: &str) -> indicatif::ProgressBar {
    if !io::stderr().is_terminal() {
        return indicatif::ProgressBar::hidden();
    }
    let style = indicatif::ProgressStyle::with_template("{msg} {bar:40} {percent}% {eta}")
        .expect("the template is well-formed");
    indicatif::ProgressBar::new(length).with_style(style).with_message(what.to_owned())
}
