//! `cargo xtask site`: what one puts on a static host. `target/site` gets the documents as a book, the
//! page over the simulator in `playground/`, and `tercet.html`: the same playground as one file, which
//! needs no host.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use regex_lite::{Captures, Regex};

use crate::{dist, exists, output, page, step, wasm};

const SITE: &str = "target/site";
/// What the site is made from: the documents, the playground, and the settings of the book.
const BOOK: &str = "target/book";
const PLAYGROUND: &str = "target/book/documents/playground";
const SETTINGS: &str = "docs/book";
/// The virtual environment with the tool that makes the book.
const TOOLS: &str = "target/site-tools";
const ESBUILD: &str = "web/node_modules/.bin/esbuild";
/// The pictures of the documents.
const PICTURES: &str = "docs/images";
/// The largest size of the page and its fonts, compressed, in bytes.
const PAGE_MAX: usize = 120_000;
/// The same for the view of the streams, which only a live cluster has, and loads when it is opened.
const STREAMS_MAX: usize = 40_000;
/// Where that view is bundled, only to be measured.
const STREAMS: &str = "target/streams-view";

pub(crate) fn run() -> anyhow::Result<()> {
    if let Some(missing) = missing()? {
        bail!("the site needs {missing}");
    }
    build()?;
    test()?;
    println!(
        "\nReady in {SITE}, for any static host. {SITE}/tercet.html is the playground as one file."
    );
    sizes()
}

/// Returns what this machine lacks to make the site.
pub(crate) fn missing() -> anyhow::Result<Option<String>> {
    for tool in ["npm", "python3"] {
        if !exists(tool) {
            return Ok(Some(tool.to_owned()));
        }
    }
    if let Some(command) = wasm::missing()? {
        return Ok(Some(command));
    }
    let requirements = format!("{SETTINGS}/requirements.txt");
    let programs = Path::new(TOOLS).join("bin");
    let is_made = programs.join("pip").is_file();
    let environment = if is_made { Ok(programs) } else { dist::environment(TOOLS) };
    let tools = environment.and_then(|programs| {
        step("tools of the book", dist::pip(&programs).args(["--requirement", &requirements]))
    });
    Ok(tools.err().map(|error| format!("the packages of {requirements} from PyPI: {error}")))
}

fn build() -> anyhow::Result<()> {
    let module = wasm::build()?;
    page::npm("packages of the page", &["ci", "--no-audit", "--no-fund"])?;
    for folder in [SITE, BOOK] {
        if Path::new(folder).exists() {
            fs::remove_dir_all(folder)?;
        }
    }
    collect(Path::new("."), Path::new(BOOK))?;
    playground(&module)?;
    write(&Path::new(PLAYGROUND).with_file_name("tercet.html"), one_file()?)?;
    let mut zensical = Command::new(Path::new(TOOLS).join("bin/zensical"));
    zensical.args(["build", "--strict", "--config-file"]).arg(format!("{BOOK}/zensical.toml"));
    step("book", &mut zensical)?;
    Ok(fs::rename(format!("{BOOK}/site"), SITE)?)
}

/// Opens the site in Chromium, and follows the links of the book.
fn test() -> anyhow::Result<()> {
    page::npm("the site in a browser", &["run", "--silent", "site"])
}

/// Copies the documents that the book names into a folder. A link to another file of the repository
/// becomes text that names the file, and the picture of the page leads to the playground.
fn collect(root: &Path, book: &Path) -> anyhow::Result<()> {
    let settings = fs::read_to_string(root.join(SETTINGS).join("zensical.toml"))?;
    let names = Regex::new(r#""([\w/-]+\.md)""#)?;
    let documents: Vec<&str> =
        names.captures_iter(&settings).map(|name| name.extract::<1>().1[0]).collect();
    let copies = book.join("documents");
    write(&copies.join("book.css"), fs::read(root.join(SETTINGS).join("book.css"))?)?;
    write(&book.join("zensical.toml"), &settings)?;
    for picture in fs::read_dir(root.join(PICTURES))? {
        let picture = picture?;
        write(&copies.join(PICTURES).join(picture.file_name()), fs::read(picture.path())?)?;
    }

    let root = root.canonicalize()?;
    let links = Regex::new(r"\[([^\[\]]+)\]\(([^()#:\s]+)(?:#[^()\s]*)?\)")?;
    let screenshot = Regex::new(r"!\[[^\]]+\]\(docs/images/web-ui.png\)")?;
    let mut dead = Vec::new();
    for document in &documents {
        let path = root.join(document);
        let text = fs::read_to_string(&path).with_context(|| (*document).to_owned())?;
        let text = links.replace_all(&text, |link: &Captures<'_>| {
            let (whole, [label, target]) = link.extract();
            let Ok(file) = path.with_file_name(target).canonicalize() else {
                dead.push(format!("{document}: {target}"));
                return String::new();
            };
            let name = file.strip_prefix(&root).unwrap_or(&file).to_string_lossy();
            if name.starts_with(PICTURES) || documents.contains(&name.as_ref()) {
                whole.to_owned()
            } else if file.ends_with(label.trim_matches('`')) {
                format!("`{name}`")
            } else {
                format!("{label} (`{name}`)")
            }
        });
        let text = screenshot.replace(&text, "[$0](playground/index.html#scenario=figure-8)");
        // In a table, `|` is written `\|` even in code. The tool of the book would show the `\`.
        write(&copies.join(document), text.replace(r"\|", "|"))?;
    }
    ensure!(dead.is_empty(), "links to files that do not exist: {}", dead.join(", "));
    Ok(())
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    fs::create_dir_all(path.parent().context("a file is in a folder")?)?;
    fs::write(path, content).with_context(|| path.display().to_string())
}

/// Makes the page over the simulator.
fn playground(module: &Path) -> anyhow::Result<()> {
    let folder = Path::new(PLAYGROUND);
    let mut esbuild = Command::new(ESBUILD);
    esbuild.args(["web/app.js", "web/page.css", "--bundle", "--minify", "--format=esm"]);
    esbuild
        .args(["--external:*.woff2", "--external:./console/view.js", "--log-level=warning"])
        .arg(format!("--outdir={PLAYGROUND}"));
    step("playground", &mut esbuild)?;
    fs::create_dir(folder.join("fonts"))?;
    for font in fs::read_dir("web/fonts")? {
        let font = font?;
        fs::copy(font.path(), folder.join("fonts").join(font.file_name()))?;
    }
    fs::copy("web/icon.svg", folder.join("icon.svg"))?;
    fs::copy("web/vendor/preact.LICENSE.txt", folder.join("preact.LICENSE.txt"))?;
    fs::copy(module, folder.join("tercet.wasm"))?;
    let page = fs::read_to_string("web/index.html")?;
    let simulator =
        r#"<link id="simulator" rel="preload" href="tercet.wasm" as="fetch" crossorigin>"#;
    write(&folder.join("index.html"), page.replace("</head>", &format!("{simulator}\n</head>")))
}

/// Returns the playground as one file: each address in the page becomes the content of its file.
fn one_file() -> anyhow::Result<String> {
    let mut esbuild = Command::new(ESBUILD);
    esbuild.args(["web/page.css", "--bundle", "--minify", "--loader:.woff2=dataurl"]);
    let style = output(esbuild)?.into_bytes();
    let read = |name: &str| fs::read(Path::new(PLAYGROUND).join(name));

    let page = fs::read_to_string(format!("{PLAYGROUND}/index.html"))?;
    // Nothing has to be fetched early.
    let page: Vec<&str> = page.lines().filter(|line| !line.contains(r#"as="font""#)).collect();
    let mut page = page.join("\n").replace(r#" rel="preload""#, "");
    for (name, kind, content) in [
        ("icon.svg", "image/svg+xml", read("icon.svg")?),
        ("page.css", "text/css", style),
        ("app.js", "text/javascript", read("app.js")?),
        ("tercet.wasm", "application/wasm", read("tercet.wasm")?),
    ] {
        page = page.replace(name, &format!("data:{kind};base64,{}", BASE64.encode(content)));
    }
    let [preact, fonts] = ["preact.LICENSE.txt", "fonts/LICENSE.txt"]
        .map(|name| fs::read_to_string(Path::new(PLAYGROUND).join(name)));
    Ok(format!("{page}\n<!--\nPreact: {}\n\nThe fonts: {}\n-->\n", preact?, fonts?))
}

/// Prints the sizes of the playground, and checks them.
fn sizes() -> anyhow::Result<()> {
    let page = ["!", "-name", "*.wasm", "!", "-name", "*.txt"];
    let mut esbuild = Command::new(ESBUILD);
    esbuild.args(["web/app.js", "web/console/view.css", "--bundle", "--minify", "--format=esm"]);
    // This leaves in view.js only what the page has not loaded before.
    esbuild.args(["--splitting", "--chunk-names=[name]", "--log-level=warning"]);
    step("view of the streams", esbuild.arg(format!("--outdir={STREAMS}")))?;
    let playground = Path::new(SITE).join("playground");
    let parts = [
        ("page and fonts", PAGE_MAX, compressed(&playground, &page)?),
        ("view of the streams", STREAMS_MAX, compressed(Path::new(STREAMS), &["-name", "view.*"])?),
        ("simulator", wasm::SIZE_MAX, compressed(&playground, &["-name", "*.wasm"])?),
    ];
    for (part, most, size) in parts {
        println!("{part}: {size} bytes compressed, at most {most}");
        ensure!(size <= most, "too large: {part}");
    }
    Ok(())
}

/// Returns how many bytes the files in a folder have that `find` finds, each compressed.
fn compressed(folder: &Path, which: &[&str]) -> anyhow::Result<usize> {
    let mut find = Command::new("find");
    find.arg(folder).args(["-type", "f"]).args(which);
    Ok(find.args(["-exec", "gzip", "-9", "-c", "{}", ";"]).output()?.stdout.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_to_source_files_become_text() -> anyhow::Result<()> {
        let book = tempfile::tempdir()?;
        collect(Path::new("../"), book.path())?;
        let architecture = fs::read_to_string(book.path().join("documents/ARCHITECTURE.md"))?;
        assert!(architecture.contains("](docs/concepts/queues.md)"));
        assert!(architecture.contains("`crates/README.md`") && !architecture.contains("](crates/"));
        let readme = fs::read_to_string(book.path().join("documents/README.md"))?;
        assert!(readme.contains("Apache-2.0 (`LICENSE-APACHE`)"));
        Ok(())
    }
}
