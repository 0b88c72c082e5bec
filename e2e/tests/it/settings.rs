//! Tests of the module `settings`.

use cretoai_e2e::settings::Image;

#[test]
fn an_image_is_split_at_its_tag_and_not_at_a_port() {
    let image = Image::parse("localhost:5000/creto/cretoai-node:1a2b");
    assert_eq!(
        image,
        Some(Image { repository: "localhost:5000/creto/cretoai-node".into(), tag: "1a2b".into() })
    );
    assert_eq!(
        image.map(|image| image.name()).as_deref(),
        Some("localhost:5000/creto/cretoai-node:1a2b")
    );
    for wrong in ["cretoai-node", "localhost:5000/cretoai-node", "a:", ":b"] {
        assert_eq!(Image::parse(wrong), None, "{wrong}");
    }
}
