//! Tests that the MAC of the API client list detects a change or another seed.

use cretoai_crds::client_list::ClientList;

#[test]
fn list_verifies_only_unaltered_and_with_its_seed() {
    let list = ClientList { revision: 7, ..ClientList::default() };
    let text = list.encode(b"seed");
    assert_eq!(ClientList::verify(&text, b"seed").unwrap(), list);
    ClientList::verify(&text, b"other").unwrap_err();
    for altered in [format!("9{text}"), text.replace("null", "\"AAAA\""), String::new()] {
        ClientList::verify(&altered, b"seed").unwrap_err();
    }
}
