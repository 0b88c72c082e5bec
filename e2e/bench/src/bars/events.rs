//! Synthetic audit events. A line is a function of its number, so a benchmark can search for any.

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::ops::Range;

pub const TOPIC: &str = "audit";
/// The lines in a request.
pub const BATCH: u64 = 500;

fn random(number: u64, stream: u64) -> SmallRng {
    SmallRng::seed_from_u64(number << 2 | stream)
}

/// One of 500 million.
pub fn subject(number: u64) -> String {
    let object = random(number, 0).random_range(0..500_000_000);
    format!("/tenants/{}/objects/{}", object % 50, object / 50)
}

/// One of 300.
pub fn actor(number: u64) -> String {
    format!("user{}@example.com", random(number, 1).random_range(0..300))
}

/// A JSON object, without a line break.
pub fn line(number: u64) -> String {
    let mut random = random(number, 2);
    let mut request = format!("{:032x}", random.random::<u128>());
    [8, 13, 18, 23].into_iter().for_each(|at| request.insert(at, '-'));
    format!(
        concat!(
            r#"{{"time":"2026-01-05T10:{:02}:{:02}.{:03}Z","level":"info","service":"{}","#,
            r#""request":"{}","user":"{}","address":"10.0.{}.{}","action":"{}","#,
            r#""subject":"{}","status":{},"durationMs":{}}}"#,
        ),
        number / 60_000 % 60,
        number / 1_000 % 60,
        number % 1_000,
        ["billing", "orders", "identity"][random.random_range(0..3)],
        request,
        actor(number),
        random.random::<u8>(),
        random.random::<u8>(),
        ["invoice.read", "order.create", "session.login"][random.random_range(0..3)],
        subject(number),
        if random.random_ratio(1, 4) { 403 } else { 200 },
        random.random_range(0..400),
    )
}

/// JSON Lines.
pub fn lines(numbers: Range<u64>) -> String {
    numbers.map(|number| line(number) + "\n").collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn lines_have_266_bytes_on_average() {
        assert_eq!(super::lines(0..10_000).len() / 10_000, 266);
    }
}
