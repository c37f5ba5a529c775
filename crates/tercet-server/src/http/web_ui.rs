//! The page that shows consensus and the streams: its files, which are part of the program.

use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

macro_rules! files {
    ($($name:literal $(in $folder:literal)? $(at $prefix:literal)?,)*) => {
        &[$(
            #[cfg(feature = "page")]
            (
                concat!($($prefix,)? $name),
                include_bytes!(concat!("../../../../web/", $($folder,)? $name)),
            ),
        )*]
    };
}

/// The files in `web/`; none without the feature `page`. `npm run bundle` joins the modules,
/// because a browser takes a second to load them one by one.
/// `in` precedes the folder of a file, and `at` the beginning of its address.
static FILES: &[(&str, &[u8])] = files![
    "app.js" in "bundle/",
    "course.css",
    "fonts/LICENSE.txt",
    "fonts/atkinson-hyperlegible-mono-latin-wght-normal.woff2",
    "fonts/atkinson-hyperlegible-next-latin-wght-normal.woff2",
    "icon.svg",
    "index.html",
    "page.css",
    "view.css" in "console/" at "streams/",
    "vendor/preact.LICENSE.txt",
];

/// The page may load only its own files, so that a value with markup in it can do no harm. It may ask
/// other nodes: it goes on at the next one when its own dies.
const POLICY: &str = "default-src 'self'; script-src 'self' 'wasm-unsafe-eval'; \
     connect-src 'self' http: https:; style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
     frame-ancestors 'none'";

/// Get the page that shows the cluster
#[cfg_attr(test, utoipa::path(
    get, path = "", operation_id = "getPage",
    responses((status = 200, description = "The page.", body = String, content_type = "text/html")),
))]
pub(crate) async fn file(uri: Uri) -> Response {
    let path = uri.path();
    let hint =
        if FILES.is_empty() { ": this build has no page; `tercet page` serves it" } else { "" };
    let missing = || (StatusCode::NOT_FOUND, format!("there is no {path}{hint}\n")).into_response();
    find(path).unwrap_or_else(missing)
}

/// Returns the file of the page at this path.
pub(crate) fn find(path: &str) -> Option<Response> {
    let path = path.trim_start_matches('/');
    let path = if path.is_empty() { "index.html" } else { path };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let headers = [
        (header::CONTENT_TYPE, content_type(path)?),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ];
    Some((headers, *content).into_response())
}

fn content_type(name: &str) -> Option<&'static str> {
    Some(match name.rsplit_once('.')?.1 {
        "css" => "text/css",
        "html" => "text/html",
        "js" => "text/javascript",
        "svg" => "image/svg+xml",
        "txt" => "text/plain",
        "woff2" => "font/woff2",
        _ => return None,
    })
}

#[cfg(all(test, feature = "page"))]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_page_is_served() {
        let mut served = 0;
        for folder in ["", "console/", "fonts/", "vendor/"] {
            let prefix = if folder == "console/" { "streams/" } else { folder };
            for file in std::fs::read_dir(format!("../../web/{folder}")).unwrap() {
                let name = format!("{prefix}{}", file.unwrap().file_name().display());
                if content_type(&name).is_some() && (name == "app.js" || !name.ends_with(".js")) {
                    assert!(find(&name).is_some(), "add {name} to FILES");
                    served += 1;
                }
            }
        }
        assert_eq!(served, FILES.len());
        assert!(find("/").is_some() && find("/package.json").is_none());
    }
}
