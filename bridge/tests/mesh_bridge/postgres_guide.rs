//! Follows `docs/bridge/postgres.md`, on a server that demands TLS and a password.

use crate::harness::{Bridge, node, wait_for_equal};
use crate::servers::Postgres;
use peat_test_kit::pki::{Authority, Files};
use peat_test_kit::shell;

/// The role `peat` has only the rights that the guide names. The database has the guide's tables.
const DATABASE: &str = "ALTER DATABASE postgres OWNER TO peat;
    SET ROLE peat;
    CREATE TABLE orders (site text, id int, PRIMARY KEY (site, id));
    INSERT INTO orders VALUES ('aurora', 1), ('aurora', 2), ('all', 3);
    CREATE TABLE users (id int PRIMARY KEY, name text, rank text, salary int, is_active bool);
    INSERT INTO users VALUES (1, 'Ann', 'mate', 900, true), (2, 'Bo', 'cook', 800, false)";

#[tokio::test(flavor = "multi_thread")]
async fn documents_become_rows_and_chosen_rows_become_documents() {
    let authority = Authority::new("databases");
    let pair = authority.server();
    let server_files = [
        ("server.crt", pair.chain.as_str()),
        ("server.key", &pair.key),
        ("postgresql.conf", "ssl = on"),
        ("pg_hba.conf", "hostssl all peat all scram-sha-256\nhost all peat all reject"),
    ];
    let Some(postgres) = Postgres::with_files(&server_files).await else { return };
    postgres.sql(&format!("CREATE ROLE peat LOGIN REPLICATION PASSWORD 'quince'; {DATABASE}")).await;
    let files = Files::new();
    let page = shell::read("docs/bridge/postgres.md")
        .replace("db.example/fleet", &format!("{}/postgres", postgres.0.address))
        .replace("/etc/peat-bridge/password", &files.write("password", "quince\n"))
        .replace("/etc/peat-bridge/ca.pem", &files.write("ca.pem", &authority.pem()));
    let tls = page.split('`').find(|code| code.starts_with("tls:")).unwrap();
    let second_import = shell::block(&page, "### Choose columns", "yaml").strip_prefix("  import:\n").unwrap();
    let node = node(None, &[]).await;
    let bridge = Bridge::ready(&node, &format!("{}{second_import}  {tls}", shell::block(&page, "", "yaml"))).await;
    let answer_to = async |heading| postgres.sql(shell::block(&page, heading, "sql")).await;

    node.put("reports", "aurora:1", r#"{"pump":"leaks"}"#).await;
    wait_for_equal("the row", ["aurora|leaks"], async || answer_to("## From the mesh").await).await;
    // `jsonb` cannot hold this character.
    node.put("reports", "aurora:2", r#"{"pump":"\u0000"}"#).await;
    wait_for_equal("the reject", 1, async || answer_to("## Rejected").await.len()).await;
    let reject = answer_to("## Rejected").await.remove(0);
    assert!(reject.starts_with("public.reports|aurora:2|") && reject.contains("Unicode"), "{reject}");

    wait_for_equal("the orders", ["all:3", "aurora:1", "aurora:2"], async || node.list("orders").await).await;
    wait_for_equal("the crew", ["all:1"], async || node.list("crew").await).await;
    assert_eq!(node.get("crew", "all:1").await.unwrap(), r#"{"name":"Ann","rank":"mate"}"#);
    postgres.sql("UPDATE users SET is_active = NOT is_active").await;
    wait_for_equal("the new crew", ["all:2"], async || node.list("crew").await).await;

    postgres.sql("TRUNCATE orders; INSERT INTO orders VALUES ('aurora', 1)").await;
    bridge.wait_for_readiness("2 of the 3 documents").await;
    bridge.shell().follow(&shell::steps(&page, "### Confirm deletes")[0]).await;
    wait_for_equal("the deletes", ["aurora:1"], async || node.list("orders").await).await;
}
