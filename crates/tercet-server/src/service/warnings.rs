//! Warnings for a request that is valid, but probably not what its sender meant, such as an age of
//! 7 ms. They are collected per task, since most arise in deserializers, which take no context.

use std::cell::RefCell;

/// The most warnings in an answer.
const COUNT_MAX: usize = 6;
tokio::task_local! {
    static WARNINGS: RefCell<Vec<String>>;
}

/// Adds a warning to the answer of the current request, unless it has the same one. Does nothing
/// outside of [`of`].
pub(crate) fn warn(text: impl Into<String>) {
    let _ = WARNINGS.try_with(|warnings| {
        let mut warnings = warnings.borrow_mut();
        let text = text.into();
        if warnings.len() < COUNT_MAX && !warnings.contains(&text) {
            warnings.push(text);
        }
    });
}

/// Returns the result of a function, and its warnings.
#[cfg(test)]
pub(crate) fn collect<T>(call: impl FnOnce() -> T) -> (T, Vec<String>) {
    WARNINGS.sync_scope(RefCell::default(), || (call(), WARNINGS.with(RefCell::take)))
}

/// Runs a handler, and returns its answer with its warnings.
pub(crate) async fn of<T>(handler: impl Future<Output = T>) -> (T, Vec<String>) {
    WARNINGS
        .scope(RefCell::default(), async { (handler.await, WARNINGS.with(RefCell::take)) })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_distinct_and_few() {
        let ((), warnings) = collect(|| (0..100).for_each(|at| warn((at / 2).to_string())));
        assert_eq!(warnings, ["0", "1", "2", "3", "4", "5"]);
    }
}
