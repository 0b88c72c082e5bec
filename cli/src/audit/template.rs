//! Fills the evidence report's template, as the verifiers in `clients` do.
//!
//! The syntax is Mustache's `{{name}}`, `{{.}}`, `{{#name}}` and `{{^name}}`. `{{#name N}}` shows
//! only N items of a list, and says how many more it has.

use anyhow::{Context, Result};
use serde_json::Value;

/// Names are looked up in `scopes`, from the last to the first.
pub(super) fn render(mut template: &str, scopes: &[&Value]) -> Result<String> {
    let mut html = String::new();
    while let Some((text, rest)) = template.split_once("{{") {
        let (tag, rest) = rest.split_once("}}").context("the template has an open tag")?;
        let words = tag.trim_start_matches(['#', '^']);
        let (name, limit) = words.split_once(' ').unwrap_or((words, ""));
        let value = scopes
            .iter()
            .rev()
            .find_map(|scope| if name == "." { Some(*scope) } else { scope.get(name) });
        let value = value.with_context(|| format!("the report has no {name}"))?;
        html += text;
        template = rest;
        if tag == words {
            html += &match value {
                Value::Null => String::new(),
                Value::String(text) => {
                    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
                }
                other => other.to_string(),
            };
            continue;
        }
        let section = rest.split_once(&format!("{{{{/{name}}}}}"));
        let (body, rest) = section.context("the template has an open section")?;
        template = rest;
        let items = match value {
            Value::Array(items) => items.as_slice(),
            Value::Null | Value::Bool(false) => &[],
            _ if *value == 0 => &[],
            _ => std::slice::from_ref(value),
        };
        if tag.starts_with('^') {
            html += &render(if items.is_empty() { body } else { "" }, scopes)?;
            continue;
        }
        let shown = if limit.is_empty() { items.len() } else { limit.parse()? };
        for item in items.iter().take(shown) {
            html += &render(body, &[scopes, &[item]].concat())?;
        }
        if items.len() > shown {
            html += &format!("<li>{} more in report.json</li>", items.len() - shown);
        }
    }
    Ok(html + template)
}
