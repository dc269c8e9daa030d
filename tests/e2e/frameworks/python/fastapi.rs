//! FastAPI with pydantic 1, which needs no compiler. The nightly tests have the current FastAPI with pydantic 2.

use crate::cluster::Cluster;
use crate::frameworks::Project;

const JSON: &str = "-Hcontent-type: application/json";

#[test]
#[rustfmt::skip]
fn fastapi_validates_requests_and_describes_its_routes() {
    let Some(project) = Project::copy("python", "fastapi") else {
        return;
    };
    let cluster = Cluster::start(&[]);
    project.stdout(&cluster, &["init"]);
    project.deploy(&cluster, &[]).check(&[
        ("/items/1", &[], 404, r#"{"detail":"no such item"}"#),
        ("PUT /items/1", &[JSON, r#"-d{"name":"Zoë"}"#], 201, r#"{"name":"Zoë","count":1}"#),
        ("PUT /items/1", &[JSON, r#"-d{"name":"a","count":0}"#], 422, r#""loc":["body","count"]"#),
        ("/items/1", &[], 200, r#"{"name":"Zoë","count":1}"#),
        ("/items/a", &[], 422, r#""loc":["path","number"]"#),
        ("/openapi.json", &[], 200, r#""required":["name"]"#),
    ]);
}
