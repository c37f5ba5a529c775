//! Waits until the program behind a pipe has taken what was written. A write succeeds as soon as the pipe has
//! room, even if that program is about to fail without reading anything.

use std::io;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};

/// The first and the longest pause between two looks at the pipe. No event says that it is empty.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Completes when standard output is an empty pipe, or no pipe.
///
/// # Errors
/// `BrokenPipe` if its reader has gone, and has left bytes in it.
pub(crate) async fn await_taken() -> io::Result<()> {
    if !FileType::from_raw_mode(fstat(io::stdout())?.st_mode).is_fifo() {
        return Ok(());
    }
    let mut pause = PAUSE_MIN;
    loop {
        // This comes first, because the reader may take the rest and go between the two looks.
        let has_reader = has_reader()?;
        if is_empty()? {
            return Ok(());
        }
        if !has_reader {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

fn has_reader() -> io::Result<bool> {
    let stdout = io::stdout();
    let mut watched = [PollFd::new(&stdout, PollFlags::OUT)];
    let at_once = Timespec::default();
    rustix::io::retry_on_intr(|| poll(&mut watched, Some(&at_once)))?;
    Ok(!watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP))
}

fn is_empty() -> io::Result<bool> {
    // The writing end counts the bytes by the first call on Linux, and by the second on macOS.
    Ok(rustix::io::ioctl_fionread(io::stdout())? == 0 && fstat(io::stdout())?.st_size == 0)
}
