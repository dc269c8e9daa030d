//! An application with a replicated SQLite database, and `euston db`.

use euston_tests::wait::{PATIENCE, until};

use crate::harness::site::Site;
use crate::harness::web;

#[tokio::test]
async fn a_database_survives_a_crash_and_is_restored_from_its_export() {
    let site = Site::new();
    let mut server = site.server(1, None, &[]);
    site.deploy_bank();
    let url = format!("http://{}:30080", site.address(1));
    let list = format!("{url}/transfers");
    let transfers = async || {
        let text = until("the bank responds", || web::get_once(&list)).await;
        text.lines().count()
    };
    for id in 0..5 {
        let request = http::Request::post(format!("{url}/transfer?from=1&to=2&amount=1&id={id}"));
        let response = web::client().request(request.body(Default::default()).unwrap());
        let response = tokio::time::timeout(PATIENCE, response).await.unwrap();
        assert_eq!(response.unwrap().status(), 200);
    }

    server.kill();
    let _server = site.server(1, None, &[]);
    assert_eq!(transfers().await, 5);

    let export = site.data("bank.db").display().to_string();
    site.ask("s1", &["db", "export", "bank", &export]);
    site.ask(
        "s1",
        &[
            "db",
            "execute",
            "bank",
            "DELETE FROM transfers WHERE id != '0'",
        ],
    );
    assert_eq!(transfers().await, 1);
    site.ask("s1", &["db", "import", "bank", &export, "--replace"]);
    assert_eq!(transfers().await, 5);
}
