//! Tests of the module `load::calls`.

use cretoai_e2e::load::calls::put_request;

#[test]
fn put_request_has_a_frame_header_and_varint_lengths() {
    let frame = put_request(b"k", &[7; 300]);
    assert_eq!(frame[..12], [0, 0, 0, 1, 50, 0x0a, 1, b'k', 0x12, 0xac, 0x02, 7]);
    assert_eq!(frame.len(), 5 + 306);
}
