//! Compares Kubernetes quantities by value, because the API server rewrites `1024Mi` as `1Gi`.

/// The most characters that the number before the suffix may have.
const MAX_NUMBER_LENGTH: usize = 24;

/// Parses a quantity into thousandths, rounding up as Kubernetes does.
///
/// Returns `None` if `text` is malformed, negative or too large.
#[must_use]
pub fn thousandths(text: &str) -> Option<u128> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let digits = text.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(text.len());
    let (number, suffix) = text.split_at(digits);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let has_no_digit = whole.is_empty() && fraction.is_empty();
    let has_second_point = fraction.contains('.');
    if has_no_digit || has_second_point || number.len() > MAX_NUMBER_LENGTH {
        return None;
    }

    let decimal = |exponent: u32| 10_u128.checked_pow(exponent);
    let binary =
        |exponent: u32| 1024_u128.checked_pow(exponent).and_then(|unit| unit.checked_mul(1000));
    // The value of the suffix in thousandths: `m` is 10^0, and no suffix is 10^3.
    let unit = match suffix {
        "m" => decimal(0),
        "" => decimal(3),
        "k" => decimal(6),
        "M" => decimal(9),
        "G" => decimal(12),
        "T" => decimal(15),
        "P" => decimal(18),
        "E" => decimal(21),
        "Ki" => binary(1),
        "Mi" => binary(2),
        "Gi" => binary(3),
        "Ti" => binary(4),
        "Pi" => binary(5),
        "Ei" => binary(6),
        // The exponent form: 12e9.
        _ => {
            let exponent = suffix.strip_prefix(['e', 'E'])?;
            let exponent = exponent.strip_prefix('+').unwrap_or(exponent);
            let exponent = exponent.parse::<u32>().ok()?;
            decimal(exponent.checked_add(3)?)
        }
    }?;

    // Stay in integers: 1.5 is read as 15, and the product is divided by 10.
    let number: u128 = format!("{whole}{fraction}").parse().ok()?;
    let scale = decimal(u32::try_from(fraction.len()).ok()?)?;
    number.checked_mul(unit).map(|value| value.div_ceil(scale))
}

/// Returns true if the texts are equal, or are quantities of the same value.
#[must_use]
pub fn same(left: &str, right: &str) -> bool {
    left == right || thousandths(left).is_some_and(|value| thousandths(right) == Some(value))
}
