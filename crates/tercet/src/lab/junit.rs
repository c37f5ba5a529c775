//! Results in the JUnit format, which build servers read.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use tercet_lab::diagram::escape_xml;

/// A suite of test cases.
#[derive(Default)]
pub(super) struct JUnit {
    cases: String,
    count: usize,
    failed: usize,
}

impl JUnit {
    /// Adds a case. Each of its failures has a short message, and a text.
    pub(crate) fn add(&mut self, name: &str, took: Duration, failures: &[(String, String)]) {
        self.failed += usize::from(!failures.is_empty());
        let failures = failures.iter().map(|(message, text)| {
            let text = text.lines().map(escape_xml).collect::<Vec<_>>().join("\n");
            format!("<failure message=\"{}\">{text}</failure>", escape_xml(message))
        });
        let content: String = failures.collect();
        self.count += 1;
        let (name, seconds) = (escape_xml(name), took.as_secs_f64());
        self.cases.push_str(&format!(
            "  <testcase name=\"{name}\" time=\"{seconds:.3}\">{content}</testcase>\n"
        ));
    }

    pub(crate) fn write(&self, file: &Path) -> anyhow::Result<()> {
        let text = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"tercet lab\" tests=\"{}\" failures=\"{}\">\n{}</testsuite>\n",
            self.count, self.failed, self.cases
        );
        fs::write(file, text).with_context(|| format!("{} cannot be written", file.display()))
    }
}
