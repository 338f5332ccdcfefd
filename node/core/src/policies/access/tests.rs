//! Evaluation and parse errors of access policies.

use super::*;
use proptest::prelude::*;

const A: PeerId = PeerId([0xa; 32]);
const B: PeerId = PeerId([0xb; 32]);
const READ: Permission = Permission { read: true, write: false };
const WRITE: Permission = Permission { read: false, write: true };

/// A policy in which `A` and `B` stand for two peers.
fn policy(text: &str) -> AccessPolicy {
    AccessPolicy::parse(&text.replace('A', &A.to_string()).replace('B', &B.to_string())).unwrap()
}

fn of(text: &str, peer: PeerId, collection: &str) -> Permission {
    policy(text).permissions(&peer).of(collection)
}

#[test]
fn missing_file_allows_everything() {
    assert_eq!(AccessPolicy::default().permissions(&A), Permissions::ALL);
    assert_eq!(policy("* both *").permissions(&A), Permissions::ALL);
}

#[test]
fn named_collection_is_open_only_to_named_peers() {
    let file = "* both *\ncommands write A\n# who reports\n\nreports read A\nreports  write\tB";
    assert_eq!(of(file, A, "commands"), Permission::ALL);
    assert_eq!(of(file, B, "commands"), READ, "no line restricts reading, so `*` decides");
    assert_eq!((of(file, A, "reports"), of(file, B, "reports")), (READ, WRITE));
    assert_eq!(of(file, B, "ships"), Permission::ALL);
}

#[test]
fn default_is_deny() {
    assert_eq!(of("ships read A", A, "ships"), READ);
    assert_eq!(of("ships read A", B, "ships"), Permission::NONE);
    assert_eq!(of("ships read A", A, "tracks"), Permission::NONE);
    assert_eq!(of("* both *\nkeys both nobody", A, "keys"), Permission::NONE);
}

#[test]
fn lines_of_one_collection_add_up_in_any_order() {
    for file in ["ships read A\nships read *", "ships read *\nships read A", "ships read nobody\nships read *"] {
        assert_eq!((of(file, A, "ships"), of(file, B, "ships")), (READ, READ), "{file}");
    }
}

#[test]
fn everybody_reads_policies_and_named_peers_write_them() {
    assert_eq!(of("* read nobody", A, POLICY_COLLECTION), READ);
    assert_eq!(of("* both *", A, POLICY_COLLECTION), Permission::ALL);
    let file = "* both *\npeat.collections both A";
    assert_eq!((of(file, A, POLICY_COLLECTION), of(file, B, POLICY_COLLECTION)), (Permission::ALL, READ));
}

#[test]
fn restricting_commands_and_not_desired_gives_a_warning() {
    let warnings =
        |names| AccessPolicy::parse_with_warnings(&format!("{names} write nobody\n* both *")).unwrap().1.len();
    assert_eq!(["commands", "commands,desired"].map(warnings), [1, 0]);
}

#[test]
fn commas_separate_collections_and_may_be_part_of_a_name() {
    for names in ["charts,reports", "charts, reports", "reports,charts,"] {
        let file = format!("{names} write nobody\n* both *");
        assert_eq!(["charts", "reports", names].map(|name| of(&file, A, name)), [READ; 3], "{names}");
        assert_eq!(of(&file, A, "other"), Permission::ALL);
        assert_eq!(AccessPolicy::parse_with_warnings(&file).unwrap().1, []);
    }
    for rule in ["ships read,write *", &format!("ships read {A},{B}"), &format!("ships read {A}, {B}"), "a,b: read *"] {
        assert!(AccessPolicy::parse(rule).is_err(), "{rule}");
    }
    assert_eq!(AccessPolicy::parse("a,b:c read *"), AccessPolicy::parse("a read *\nb:c read *"));
    let (_, warnings) = AccessPolicy::parse_with_warnings("ships read, write nobody").unwrap();
    assert!(warnings[0].to_string().starts_with("line 1: \"ships read,\" is read as a list"), "{warnings:?}");
}

#[test]
fn file_of_a_released_node_loads_although_its_lists_exceed_the_limit() {
    for (lines, of_item, words) in
        [(MAX_COLLECTIONS / 2, READ, "only as a list"), (MAX_COLLECTIONS, Permission::ALL, "NOT")]
    {
        let rules: String = (0..lines).map(|n| format!("a{n},b{n} write nobody\n")).collect();
        let (policy, warnings) = AccessPolicy::parse_with_warnings(&format!("{rules}* both *")).unwrap();
        assert_eq!(policy.permissions(&A).of("b0"), of_item);
        assert!(warnings.len() == lines && warnings[0].to_string().contains(words), "{warnings:?}");
    }
}

#[test]
fn collection_name_may_contain_blanks() {
    assert_eq!(of("my ships  read A", A, "my ships"), READ);
}

#[test]
fn other_blanks_separate_the_parts_of_a_line() {
    assert_eq!(of("ships\u{a0}read\u{3000}A\u{a0}", A, "ships"), READ);
    assert_eq!(of("ship #1 read A", A, "ship #1"), READ);
}

#[test]
fn parse_error_names_line_and_reason() {
    for (file, error) in [
        ("* both *\nships both nobody # not write *", "line 2 has a comment after the rule: give it a line of its own"),
        (
            "my\u{a0}ships both nobody",
            "line 1: the collection name has the invisible character '\\u{a0}': remove it, or write a blank",
        ),
        (
            "ships\u{200b} both nobody",
            "line 1: the collection name has the invisible character '\\u{200b}': remove it, or write a blank",
        ),
        ("ships read", "line 1 is not `collection right who`"),
        ("# ours\n\nships", "line 3 is not `collection right who`"),
        ("* both *\nships see *", "line 2: \"see\" is not `read`, `write` or `both`"),
        (
            "ships read 12",
            "line 1: \"12\" is not an endpoint id of 64 hexadecimal digits, `*`, `nobody`, `hub`, `site:NAME`, \
             `site:*` or `own-site`",
        ),
        ("a:b:c read *", "line 1: \"a:b:c\" has a second `:`, but a partition is an id up to its first"),
        ("\n# nothing\n", "there is no rule in it; `* both *` allows everything, `* both nobody` nothing"),
    ] {
        assert_eq!(AccessPolicy::parse(file).unwrap_err().to_string(), error);
    }
}

#[test]
fn collections_and_lines_are_limited() {
    let file = |collections: usize| -> String { (0..collections).map(|n| format!("c{n} read *\n")).collect() };
    assert_eq!(AccessPolicy::parse(&(file(MAX_COLLECTIONS) + "* both *")).unwrap().collections(), MAX_COLLECTIONS);
    assert_eq!(
        AccessPolicy::parse(&file(MAX_COLLECTIONS + 1)),
        Err(AccessPolicyError::Collections { line: MAX_COLLECTIONS + 1 })
    );
    assert_eq!(AccessPolicy::parse(&"* both *\n".repeat(MAX_LINES + 1)), Err(AccessPolicyError::Lines));
}

proptest! {
    #[test]
    fn any_text_parses_or_is_an_error(
        text in "([a-c*# ]{1,3}[ \t]+(read|write|both|own)[ \t]+([*]|nobody|[0-9a-f]{62,64})\n?){0,9}",
    ) {
        if let Ok(policy) = AccessPolicy::parse(&text) {
            prop_assert!(policy.permissions(&A).of(POLICY_COLLECTION).read && policy.collections() <= 9);
        }
    }
}
