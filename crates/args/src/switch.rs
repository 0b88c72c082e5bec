//! A flag that an environment variable can turn on.

/// Reads the variable's value. An empty one is unset, and a typo must not turn the flag on.
///
/// # Errors
/// The text means neither true nor false.
pub fn parse(text: &str) -> Result<bool, &'static str> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" | "" => Ok(false),
        _ => Err("use true or false"),
    }
}
