//! Synthetic JSON access logs. A line is a function of its number, so a benchmark can compute the
//! subject and digest of any stored line.

use rand::{RngExt, SeedableRng, rngs::SmallRng, seq::IndexedRandom};

const METHODS: [&str; 6] = ["GET", "GET", "GET", "POST", "PUT", "DELETE"];
const RESOURCES: [&str; 5] = ["items", "payments", "address", "invoice", "status"];
const RESULTS: [(&str, u16, &str); 6] = [
    ("info", 200, "request completed"),
    ("info", 200, "request completed"),
    ("info", 200, "served from cache"),
    ("info", 201, "resource created"),
    ("warn", 404, "resource not found"),
    ("error", 503, "upstream timed out"),
];

/// The subject of line `number`. Consecutive lines have distant subjects.
pub fn subject(number: u64) -> String {
    format!("order-{}", number.wrapping_mul(2_654_435_761) % 10_000_019)
}

/// Line `number`, without a line break: about 290 bytes, or 80 after zstd.
pub fn line(number: u64) -> String {
    let mut random = SmallRng::seed_from_u64(number);
    let ms = number * 100 + random.random_range(0..100);
    let (seconds, days) = (ms / 1_000, ms / 86_400_000);
    let [method, resource] = [&METHODS[..], &RESOURCES]
        .map(|words| words.choose(&mut random).copied().unwrap_or_default());
    let (level, status, message) = RESULTS.choose(&mut random).copied().unwrap_or_default();
    format!(
        concat!(
            r#"{{"time":"2026-03-{:02}T{:02}:{:02}:{:02}.{:03}Z","level":"{}","#,
            r#""trace":"{:032x}","span":"{:016x}","session":"{:028x}","ip":"10.{}.{}.{}","#,
            r#""subject":"{}","method":"{}","path":"/v2/{}","status":{},"ms":{},"msg":"{}"}}"#,
        ),
        1 + days % 28,
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60,
        ms % 1_000,
        level,
        random.random::<u128>(),
        random.random::<u64>(),
        random.random::<u128>() >> 16,
        random.random_range(0..16),
        random.random::<u8>(),
        random.random::<u8>(),
        subject(number),
        method,
        resource,
        status,
        random.random_range(1..2_000),
        message,
    )
}
