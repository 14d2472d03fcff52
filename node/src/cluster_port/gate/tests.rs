//! Tests of which callers the gate admits to which methods.

use super::*;
use crate::cluster_port::PeerCertificate;
use machine::{
    authority::{Authority, Phase},
    member::{Member, MemberStanding},
};
use pki::identity;
use prost::Message as _;
use std::sync::Arc;

const CLUSTER: [u8; 16] = [7; 16];
const AUTHORITY: [u8; 32] = [1; 32];
const AUTHORITY_KEY: &str = "/quorate.peer.v1.Enrol/AuthorityKey";
const GREET: &str = "/quorate.peer.v1.Contact/Greet";
const JOIN: &str = "/quorate.peer.v1.Enrol/Join";
const PROPOSE: &str = "/quorate.peer.v1.Leader/Propose";
const READ_INDEX: &str = "/quorate.peer.v1.Leader/ReadIndex";
const SESSION: &str = "/quorate.peer.v1.Leader/Session";
const APPEND: &str = "/quorate.peer.v1.Raft/Append";
const LIST_KEYS: &str = "/quorate.admin.v1.Keys/List";
const CREATE_KEY: &str = "/quorate.admin.v1.Keys/Create";
const REMOVE: &str = "/quorate.admin.v1.Members/Remove";

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Members 1 (eligible), 2 (leaving) and 3 (learner). Member 4 was forgotten, and the next id is 5. The operators are a
/// viewer, an operator and an admin.
fn view() -> View {
    let mut registry = Registry { cluster: CLUSTER, next_member: 5, ..Registry::default() };
    for (id, standing) in [(1, MemberStanding::Eligible), (2, MemberStanding::Leaving), (3, MemberStanding::Learner)] {
        let member = Member {
            id,
            name: name(&format!("n{id}")),
            address: format!("n{id}:7400"),
            gateway_address: String::new(),
            gateway_tls_address: String::new(),
            ops_address: String::new(),
            zone: None,
            version: String::new(),
            feature_level_max: 1,
            standing,
            public_key: vec![id as u8],
            joined_at: Wall(0),
            revision: 1,
            pool: None,
        };
        registry.members.insert(id, Arc::new(member));
    }
    let authority = Authority {
        sha256: AUTHORITY,
        certificate_pem: String::new(),
        phase: Phase::Active,
        added_at: Wall(0),
        revision: 1,
    };
    registry.authorities.insert(AUTHORITY, Arc::new(authority));
    for (who, role, fingerprint) in
        [("viewer", Role::Viewer, 10), ("operator", Role::Operator, 11), ("admin", Role::Admin, 12)]
    {
        let operator = Operator {
            name: name(who),
            role,
            certificate_sha256: [fingerprint; 32],
            not_after: Wall(1000),
            created_at: Wall(0),
            revoked_at: None,
            revision: 1,
            replaced: Vec::new(),
            logs_in: false,
        };
        registry.operators.insert(name(who), Arc::new(operator));
    }
    View { index: 5, at: machine::At::default(), registry }
}

fn peer(speaker: Option<CertificateSubject>, sha256: [u8; 32], sponsor: Option<[u8; 32]>) -> ConnectedPeer {
    let certificate = Some(PeerCertificate {
        speaker,
        sha256,
        public_key: vec![sha256[0]],
        sponsors: sponsor.into_iter().collect(),
        chain: Vec::new(),
    });
    ConnectedPeer { address: "127.0.0.1:1".parse().unwrap(), certificate, state: Arc::default() }
}

fn node(id: NodeId) -> ConnectedPeer {
    peer(Some(CertificateSubject::Node { cluster: CLUSTER, id }), [id as u8; 32], Some(AUTHORITY))
}

fn operator(who: &str, fingerprint: u8) -> ConnectedPeer {
    // The issuer of an operator's certificate is irrelevant: the registry pins the certificate itself.
    peer(Some(CertificateSubject::Operator { name: name(who) }), [fingerprint; 32], None)
}

/// The called node. It learned the keys of members 2 and 6 when it joined.
fn this(node: NodeId) -> CalledNode {
    let peer = |node| identity::KnownPeer { node, address: String::new(), public_key: vec![node as u8] };
    CalledNode { cluster: CLUSTER, node, keys: MemberKeys::told(&[peer(2), peer(6)], 9) }
}

fn code(path: &str, peer: Option<&ConnectedPeer>, view: &View) -> Code {
    decide(Method::of(path), peer, &this(1), view, Wall(10))
        .map_or_else(|problem| Status::from(problem).code(), |_| Code::Ok)
}

#[test]
fn methods_are_authorized_by_kind_of_caller() {
    let view = view();
    let anonymous = ConnectedPeer { address: "127.0.0.1:1".parse().unwrap(), certificate: None, state: Arc::default() };
    let cases = [
        (JOIN, &anonymous, Code::Ok),
        (APPEND, &anonymous, Code::Unauthenticated),
        (LIST_KEYS, &anonymous, Code::Unauthenticated),
        ("/grpc.reflection.v1.ServerReflection/Info", &anonymous, Code::Unauthenticated),
        (PROPOSE, &node(1), Code::Ok),
        // Raft checks the command: see `unauthorized_and_impersonating_proposals_are_rejected`.
        (PROPOSE, &node(3), Code::Ok),
        (AUTHORITY_KEY, &node(3), Code::PermissionDenied),
        (READ_INDEX, &node(3), Code::Ok),
        (SESSION, &node(2), Code::Ok),
        (READ_INDEX, &node(2), Code::NotFound),
        (SESSION, &node(4), Code::NotFound),
        (SESSION, &node(5), Code::FailedPrecondition),
        (LIST_KEYS, &node(1), Code::PermissionDenied),
        (LIST_KEYS, &operator("viewer", 10), Code::Ok),
        (CREATE_KEY, &operator("viewer", 10), Code::PermissionDenied),
        (CREATE_KEY, &operator("operator", 11), Code::Ok),
        (REMOVE, &operator("operator", 11), Code::PermissionDenied),
        (REMOVE, &operator("admin", 12), Code::Ok),
        (APPEND, &operator("admin", 12), Code::PermissionDenied),
        (AUTHORITY_KEY, &operator("admin", 12), Code::PermissionDenied),
        ("/quorate.admin.v1.Keys/Unheard", &operator("admin", 12), Code::PermissionDenied),
        (LIST_KEYS, &operator("viewer", 12), Code::Unauthenticated),
        (LIST_KEYS, &operator("stranger", 10), Code::Unauthenticated),
        (LIST_KEYS, &peer(None, [12; 32], Some(AUTHORITY)), Code::Unauthenticated),
    ];
    for (path, peer, expected) in cases {
        assert_eq!(code(path, Some(peer), &view), expected, "{path} by {peer:?}");
    }
    assert_eq!(code(APPEND, None, &view), Code::Unauthenticated);
}

#[test]
fn a_node_of_another_cluster_or_authority_is_refused() {
    let mut view = view();
    // Until the log reaches this node's join, the handshake has checked the CA against newer ones than the view's.
    let of_newer = peer(Some(CertificateSubject::Node { cluster: CLUSTER, id: 1 }), [1; 32], Some([2; 32]));
    assert_eq!(code(APPEND, Some(&of_newer), &view), Code::Ok);
    let of_none = peer(Some(CertificateSubject::Node { cluster: CLUSTER, id: 1 }), [1; 32], None);
    assert_eq!(code(APPEND, Some(&of_none), &view), Code::Unauthenticated);
    let of_another = peer(Some(CertificateSubject::Node { cluster: [8; 16], id: 1 }), [1; 32], Some(AUTHORITY));
    assert_eq!(code(APPEND, Some(&of_another), &view), Code::Unauthenticated);
    view.registry.revision = 9;
    assert_eq!(code(APPEND, Some(&of_another), &view), Code::Unauthenticated);
    for authority in [None, Some([2; 32])] {
        let untrusted = peer(Some(CertificateSubject::Node { cluster: CLUSTER, id: 1 }), [1; 32], authority);
        assert_eq!(code(APPEND, Some(&untrusted), &view), Code::Unauthenticated);
    }
}

/// A holder of the CA's key can forge such certificates at any time.
#[test]
fn a_node_certificate_with_an_unregistered_key_is_rejected() {
    let view = view();
    for id in [1, 2, 6] {
        let forged = peer(Some(CertificateSubject::Node { cluster: CLUSTER, id }), [99; 32], Some(AUTHORITY));
        for path in [APPEND, AUTHORITY_KEY, PROPOSE] {
            assert_eq!(code(path, Some(&forged), &view), Code::PermissionDenied, "{path} as node {id}");
            if id != 1 {
                assert_eq!(code(path, Some(&forged), &View::default()), Code::PermissionDenied, "{path} as node {id}");
            }
        }
    }
}

#[test]
fn a_node_that_is_not_known_yet_is_told_to_try_again() {
    for view in [view(), View::default()] {
        for path in [AUTHORITY_KEY, GREET, PROPOSE] {
            assert_eq!(code(path, Some(&node(5)), &view), Code::FailedPrecondition, "{path}");
            assert_eq!(code(path, Some(&node(6)), &view), Code::Ok, "{path}: known from the answer to the join");
        }
    }
}

#[test]
fn an_operator_loses_access_on_revocation_or_expiry() {
    let mut view = view();
    let late = decide(Method::of(LIST_KEYS), Some(&operator("viewer", 10)), &this(1), &view, Wall(1000));
    assert_eq!(Status::from(late.unwrap_err()).message(), "the certificate of operator viewer has expired");

    let mut revoked = (**view.registry.operators.get(&name("viewer")).unwrap()).clone();
    revoked.revoked_at = Some(Wall(5));
    view.registry.operators.insert(name("viewer"), Arc::new(revoked));
    assert_eq!(code(LIST_KEYS, Some(&operator("viewer", 10)), &view), Code::Unauthenticated);
}

#[test]
fn before_the_first_entry_nodes_are_admitted_but_operators_are_not() {
    let empty = View::default();
    assert_eq!(code(APPEND, Some(&node(9)), &empty), Code::Ok);
    assert_eq!(code(LIST_KEYS, Some(&operator("admin", 12)), &empty), Code::Unauthenticated);
}

#[test]
fn only_an_operator_can_be_unknown_to_a_node_that_is_behind() {
    let registry = view().registry;
    assert!(
        knows(None, &registry) && knows(Some(&node(99)), &registry) && knows(Some(&operator("viewer", 10)), &registry)
    );
    assert!(!knows(Some(&operator("viewer", 99)), &registry), "a certificate that was renewed meanwhile");
    assert!(!knows(Some(&operator("new", 13)), &registry));
}

#[test]
fn a_learner_refers_writes_to_the_voters() {
    let at = |path, who| decide(Method::of(path), Some(&who), &this(3), &view(), Wall(10));
    assert!(at(LIST_KEYS, operator("viewer", 10)).is_ok());
    assert_eq!(Status::from(at(CREATE_KEY, operator("viewer", 10)).unwrap_err()).code(), Code::PermissionDenied);
    let refused = Status::from(at(CREATE_KEY, operator("operator", 11)).unwrap_err());
    assert_eq!(refused.code(), Code::Unavailable);
    let problem = proto::admin::Problem::decode(refused.details()).unwrap();
    assert_eq!((problem.r#type.as_str(), problem.ask), ("learner", vec!["n1:7400".to_owned()]));
}
