//! The style, script and response headers that the node's page and the plugin's dashboard share.

use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderName, HeaderValue};

/// Colours for light and dark, and the look of common elements.
pub const STYLE: &str = include_str!("page/base.css");
/// A JavaScript module that builds elements from text, and updates lists without flicker.
pub const ELEMENTS: &str = include_str!("page/elements.js");
/// The icon of Peat, as SVG.
pub const ICON: &str = include_str!("page/icon.svg");

/// The headers of a part of a page. `policy`: its Content Security Policy.
pub fn headers(content_type: &'static str, policy: HeaderValue) -> [(HeaderName, HeaderValue); 5] {
    [
        (CONTENT_TYPE, HeaderValue::from_static(content_type)),
        (CONTENT_SECURITY_POLICY, policy),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        // The next release has other files under the same names.
        (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
    ]
}
