//! Pages are compared with a plain sort of all rows, and their work is counted.

use super::{
    page::{CANDIDATES_MAX, SCAN_MAX},
    *,
};
use machine::{
    consumer::Consumer,
    key::{KeyFields, KeyId, KeyOrigin, Secret, SecretHash},
    owner::Ownable,
    resource::{Document, Kind},
};
use proto::admin::PageInfo;

fn named(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Adds or replaces the consumer of a number, with one key. Every seventh is `pro`, and number 5 is disabled.
fn put(registry: &mut Registry, number: u64) {
    let (name, scattered) = (named(&format!("Customer-{number}")), number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let plan = if number.is_multiple_of(7) { "pro" } else { "free" };
    let consumer = Consumer {
        name: name.clone(),
        roles: [named("customer")].into(),
        attributes: [(named("plan"), plan.to_owned()), (named("mail"), format!("{number}x@example.com"))].into(),
        certificates: [].into(),
        enabled: number != 5,
        revision: scattered >> 40,
    };
    registry.consumers.insert(name.clone(), Arc::new(consumer));
    registry.owners.insert(Ownable::Consumer(name.clone()), named(if plan == "pro" { "sales" } else { "api" }));
    let mut id = KeyId([0; 10]);
    id.0[..8].copy_from_slice(&scattered.to_be_bytes());
    let key = KeyFields {
        id,
        consumer: name,
        label: None,
        scopes: None,
        origin: KeyOrigin::Password,
        current: Secret { hash: SecretHash([0; 32]), not_after: number.is_multiple_of(100).then_some(Wall(number)) },
        previous: None,
        created_at: Wall(number),
        revoked_at: (number == 9).then_some(Wall(9)),
        revision: 1,
    };
    registry.add_key(key.into());
}

#[derive(Default)]
struct Listings {
    registry: Registry,
    indexes: ListIndexes,
}

impl Listings {
    fn of(consumers: u64) -> Self {
        let mut all = Self::default();
        (0..consumers).for_each(|number| put(&mut all.registry, number));
        all
    }

    /// One page for a query such as `consumers sort=-plan search=a`.
    fn page(&mut self, query: &str, token: &str) -> (Vec<String>, PageInfo) {
        let field = |name: &str| {
            let value = query.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
            value.unwrap_or_default().to_owned()
        };
        let (sort, descending) = (field("sort").replace('-', ""), field("sort").starts_with('-'));
        let (search, state, page_token, page_size) = (field("search"), field("state"), token.to_owned(), 0);
        let query = match query.split(' ').next().unwrap() {
            "keys" => {
                let consumer = field("consumer");
                key_query(
                    &KeyPageRequest { search, sort, descending, page_token, page_size, consumer, state },
                    Wall(250),
                )
            }
            kind => {
                let (kind, owner, plan, role) = (kind.to_owned(), field("owner"), field("plan"), field("role"));
                let request = ResourcePageRequest {
                    kind,
                    search,
                    sort,
                    descending,
                    page_token,
                    page_size,
                    owner,
                    plan,
                    role,
                    state,
                    effective: false,
                };
                resource_query(object(&request.kind).unwrap(), &named("plan"), &request)
            }
        };
        let SelectedRows { rows, info } = query.unwrap().select(&mut self.indexes, &self.registry);
        (rows.iter().map(ToString::to_string).collect(), info)
    }

    /// All rows, by the links to the next page. The links to the previous page must give the same.
    fn all(&mut self, query: &str) -> Vec<String> {
        let (mut page, mut forward) = (self.page(query, ""), Vec::new());
        while !page.1.next_page_token.is_empty() {
            forward.extend(page.0);
            page = self.page(query, &page.1.next_page_token);
        }
        forward.extend(page.0.clone());
        let mut backward = page.0;
        while !page.1.previous_page_token.is_empty() {
            page = self.page(query, &page.1.previous_page_token);
            backward.splice(..0, page.0);
        }
        assert_eq!(forward, backward, "{query}");
        forward
    }

    fn sorted<K: Ord>(&self, key: impl Fn(&Consumer) -> Option<K>) -> Vec<String> {
        let consumers = self.registry.consumers.values();
        let mut rows: Vec<_> = consumers.filter_map(|it| Some((key(it)?, it.name.to_string()))).collect();
        rows.sort();
        rows.into_iter().map(|(_, name)| name).collect()
    }
}

fn reversed(rows: Vec<String>) -> Vec<String> {
    rows.into_iter().rev().collect()
}

#[test]
#[ignore = "in-process"]
fn a_page_reads_no_more_of_100_000_rows_than_of_1_000() {
    let plain = [
        "consumers",
        "consumers sort=-name",
        "consumers sort=plan",
        "consumers sort=-changed",
        "keys",
        "keys sort=-created",
    ];
    let narrow =
        ["consumers state=disabled", "consumers search=777x@", "keys consumer=Customer-3", "keys state=revoked"];
    let wide = ["consumers search=cust", "consumers plan=free", "consumers plan=pro owner=api sort=changed"];
    let [few, many] = [1_000, 100_000].map(|size| {
        let mut lists = Listings::of(size);
        let mut examined = |query: &str| {
            lists.page(query, "");
            // A change between two pages costs only itself.
            let number = lists.registry.consumers.len() as u64;
            put(&mut lists.registry, number);
            let (_, first) = lists.page(query, "");
            first.examined.max(lists.page(query, &first.next_page_token).1.examined)
        };
        (plain.iter().chain(&narrow).map(|query| examined(query)).collect::<Vec<_>>(), wide.map(examined))
    });
    assert_eq!(few.0, many.0);
    assert!(many.0.iter().all(|rows| (1..60).contains(rows)), "{many:?}");
    assert!(many.1.iter().all(|rows| *rows <= (2 * CANDIDATES_MAX + SCAN_MAX + 10) as u64), "{many:?}");
}

#[test]
fn pages_give_every_matching_row_once_and_in_order() {
    // With 300 rows every filter is sorted in memory; with 1,400 the common ones are scanned.
    for size in [300, 1_400] {
        let mut lists = Listings::of(size);
        let plan = |it: &Consumer| it.attributes.get("plan").cloned();
        let is_free = |it: &Consumer| plan(it).is_some_and(|plan| plan == "free");
        for (query, expected) in [
            ("", lists.sorted(|_| Some(()))),
            ("sort=-name", reversed(lists.sorted(|_| Some(())))),
            ("sort=plan", lists.sorted(plan)),
            ("sort=-changed", reversed(lists.sorted(|it| Some(it.revision)))),
            ("sort=state", lists.sorted(|it| Some(it.enabled))),
            ("plan=free", lists.sorted(|it| is_free(it).then_some(()))),
            ("plan=free sort=-plan", reversed(lists.sorted(|it| is_free(it).then_some(())))),
            ("owner=api role=customer sort=changed", lists.sorted(|it| is_free(it).then_some(it.revision))),
            ("search=cUSTOMER-2", lists.sorted(|it| it.name.as_str().starts_with("Customer-2").then_some(()))),
            ("search=29 plan=pro", vec!["Customer-294".to_owned()]),
            ("search=cust state=disabled", vec!["Customer-5".to_owned()]),
        ] {
            assert_eq!(lists.all(&format!("consumers {query}")), expected, "{size}: {query}");
        }
        let mut keys: Vec<_> = lists.registry.keys.iter().map(|key| (key.created_at(), key.id.to_string())).collect();
        let ids = |keys: &[(Wall, String)]| keys.iter().map(|(_, id)| id.clone()).collect::<Vec<_>>();
        assert_eq!(lists.all("keys"), ids(&keys));
        keys.sort();
        assert_eq!(lists.all("keys sort=-created"), reversed(ids(&keys)));
        assert_eq!(lists.all("keys state=expired sort=expires"), [0, 100, 200].map(|number| keys[number].1.clone()));
        assert_eq!(lists.all(&format!("keys search={}", &keys[7].1[..9])), [keys[7].1.clone()]);
    }
}

#[test]
fn indexes_follow_changes_of_consumers_and_owners() {
    let mut lists = Listings::of(20);
    let shown = |lists: &mut Listings| {
        ["owner=sales", "state=disabled", "search=14"].map(|query| lists.all(&format!("consumers {query}")).join(" "))
    };
    assert_eq!(shown(&mut lists), ["Customer-0 Customer-14 Customer-7", "Customer-5", "Customer-14"]);
    let registry = &mut lists.registry;
    registry.consumers.remove("Customer-14");
    registry.owners.insert(Ownable::Consumer(named("Customer-7")), named("api"));
    Arc::make_mut(registry.consumers.get_mut("Customer-5").unwrap()).enabled = true;
    put(registry, 140);
    assert_eq!(shown(&mut lists), ["Customer-0 Customer-140", "", "Customer-140"]);
    // Only the entry of a current row is read.
    assert_eq!(lists.page("consumers search=customer-14", "").1.examined, 2);
}

#[test]
fn a_cut_scan_or_search_says_so() {
    let mut lists = Listings::of(8_000);
    let (rows, info) = lists.page("consumers plan=pro owner=api sort=changed", "");
    assert!(rows.is_empty() && info.scan_cut && !info.next_page_token.is_empty() && info.matches.is_none(), "{info:?}");
    let (rows, info) = lists.page("consumers search=cust", "");
    assert!(rows.len() == 50 && info.search_cut && info.matches.is_none(), "{info:?}");
    let (_, info) = lists.page("consumers search=799", "");
    assert_eq!((info.search_cut, info.scan_cut, info.matches, info.total), (false, false, Some(11), 8_000));
}

#[test]
fn documents_are_found_by_any_text() {
    let mut lists = Listings::default();
    for (name, json) in [("a", r#"{"paths":["/Orders"]}"#), ("b", "{}"), ("preorders", "{}")] {
        lists
            .registry
            .documents
            .insert((Kind::Route, named(name)), Document { bytes: json.as_bytes().into(), revision: 1 });
    }
    lists.registry.owners.insert(Ownable::Document(Kind::Route, named("b")), named("team"));
    assert_eq!(lists.all("routes search=orders"), ["a", "preorders"]);
    assert_eq!(lists.all("routes sort=owner"), ["b", "a", "preorders"]);
    assert_eq!(lists.all("routes owner=team search=b"), ["b"]);
    assert!(lists.all("upstreams").is_empty());
}

#[test]
fn malformed_requests_are_rejected() {
    let text = str::to_owned;
    let none = ResourcePageRequest::default;
    for request in [
        ResourcePageRequest { sort: text("plan"), ..none() },
        ResourcePageRequest { role: text("a"), ..none() },
        ResourcePageRequest { page_size: 201, ..none() },
        ResourcePageRequest { search: "a".repeat(129), ..none() },
        ResourcePageRequest { page_token: text("after.zz.a"), ..none() },
        ResourcePageRequest { page_token: text("after.."), ..none() },
    ] {
        assert!(resource_query(ResourceKind::Document(Kind::Route), &named("plan"), &request).is_err(), "{request:?}");
    }
}

#[test]
fn an_index_that_is_far_behind_is_dropped_and_built_again() {
    let mut listings = Listings::of(1_000);
    let is_built_after = |listings: &mut Listings, added: std::ops::Range<u64>| {
        added.for_each(|number| put(&mut listings.registry, number));
        // A consumer has two records, one of them for its owner.
        listings.indexes.drop_stale(&listings.registry, 20);
        listings.page("consumers sort=plan", "").1.examined >= 1_000
    };
    assert!(is_built_after(&mut listings, 0..0));
    assert!(!is_built_after(&mut listings, 1_000..1_010));
    assert!(is_built_after(&mut listings, 1_010..1_021));
}
