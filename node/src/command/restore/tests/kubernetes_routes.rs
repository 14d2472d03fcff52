//! A restore serves no route of the Gateway API controller.

use super::*;
use machine::owner::Ownable;

#[test]
fn only_the_routes_and_policies_of_the_controller_are_left_out() {
    let documents = [
        (Kind::Route, "k8s_http_shop.x", "kubernetes", false),
        (Kind::Policy, "k8s_http_shop.x", "kubernetes", false),
        (Kind::Upstream, "k8s_shop.a", "kubernetes", true),
        (Kind::Route, "k8s_http_imported.x", "import", true),
        (Kind::Route, "from-a-file", "kubernetes", true),
    ];
    let mut state = cluster();
    assert_eq!(controller_routes::warning(&state.registry), None);
    for (kind, document, owner, _) in documents {
        state = changed(&state, Change::PutDocument { kind, name: name(document), bytes: b"{}".as_slice().into() });
        let resource = Ownable::Document(kind, name(document));
        state = changed(&state, Change::SetOwner { resource, owner: Some(name(owner)) });
    }
    assert!(controller_routes::warning(&state.registry).is_some());
    for deletion in controller_routes::deletions(&state.registry) {
        state = after(&state, rebased(deletion, &state.registry));
    }
    for (kind, document, _, stays) in documents {
        assert_eq!(state.registry.document(kind, &name(document)).is_some(), stays, "{kind} {document}");
    }
}
