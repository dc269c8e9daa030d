//! The life cycle of docs/guides/apps.md, with no more rights than that page gives a team.

use std::cell::Cell;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use euston_tests::wait::until;
use serde_json::{Value, json};

use super::push_rights::recipe;
use super::users::{Kubectl, kubeconfig, run};
use crate::cluster::{Cluster, binary, guest};
use crate::web::get_once;

/// A cluster with the namespace `shop`, and the working directory of its team.
struct Team {
    cluster: Cluster,
    kubectl: Kubectl,
    directory: PathBuf,
}

impl Team {
    fn start(args: &[&str]) -> Option<Self> {
        let (kubectl, cluster) = (Kubectl::find()?, Cluster::start(args));
        let directory = cluster.dir.join("project");
        fs::create_dir(&directory).unwrap();
        let team = Self {
            cluster,
            kubectl,
            directory,
        };
        team.admin("create namespace shop", "");
        team.admin("apply -f -", recipe());
        let manual = include_str!("../../../docs/guides/apps.md");
        let mut commands = manual
            .lines()
            .filter_map(|line| line.strip_prefix("kubectl "));
        team.admin(commands.next_back().unwrap(), "");
        team.log_in("ci");
        Some(team)
    }

    fn admin(&self, line: &str, input: &str) -> String {
        let kubeconfig = self.cluster.kubeconfig();
        self.kubectl.run(&kubeconfig, line, input).unwrap()
    }

    /// The context `shop` is not the current one, so each command shows that it follows `--context` and its namespace.
    fn log_in(&self, account: &str) {
        let token = self.admin(&format!("create token {account} -n shop"), "");
        let path = kubeconfig(&self.cluster, "team", json!({"token": token}));
        let mut config: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        let mut context = config["contexts"][0].clone();
        (context["name"], context["context"]["namespace"]) = (json!("shop"), json!("shop"));
        config["contexts"].as_array_mut().unwrap().push(context);
        fs::write(path, config.to_string()).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary());
        command
            .current_dir(&self.directory)
            .env("KUBECONFIG", self.cluster.dir.join("team.kubeconfig"))
            .args(["--context", "shop"])
            .args(line.split(' '));
        command
    }

    #[track_caller]
    fn ok(&self, line: &str, input: &str) -> String {
        run(&mut self.command(line), input).unwrap()
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"), "")).unwrap()
    }

    #[track_caller]
    fn fails(&self, line: &str, message: &str) {
        let error = run(&mut self.command(line), "").unwrap_err();
        assert!(error.contains(message), "{line}: {error}");
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.join(name), text).unwrap();
    }

    fn project(&self, rest: &str) {
        let source = guest("hello.wasm");
        self.write(
            "euston.toml",
            &format!("name = 'web'\nsource = '{source}'\n{rest}"),
        );
    }

    async fn until_no_pods(&self) {
        until("the pods are gone", || async {
            let pods = self.admin("get pods -n shop -o name", "");
            pods.is_empty().then_some(()).ok_or(pods)
        })
        .await;
    }
}

fn containing(text: String, part: &str) -> Result<(), String> {
    text.contains(part).then_some(()).ok_or(text)
}

async fn until_served(url: &str, variable: &str) {
    until("the guest has the variable", || async {
        containing(get_once(&format!("{url}/env")).await?, variable)
    })
    .await;
}

#[tokio::test]
async fn a_team_deploys_scales_rolls_back_and_deletes() {
    let Some(team) = Team::start(&[]) else {
        return;
    };
    team.fails("app status", "NAME is required");
    team.project("node-port = 30171\n[secrets]\nTOKEN = 'web'");
    team.fails("app status", "no application web in namespace shop");
    let printed = team.ok("secret set TOKEN", "hunter2\r\n");
    team.write("one.env", "NAME=one");
    let url = &team.ok("deploy --env-file one.env", "");
    let secrets = team.json("secret list");
    assert_eq!(secrets.as_array().unwrap().len(), 1, "{secrets}");
    assert_eq!(secrets[0]["usedBy"], json!(["deployment/web"]));
    assert!(!format!("{printed}{secrets}").contains("hunter2"));
    team.fails("app rollback", "no earlier working release");

    let crasher = guest("crasher.wasm");
    let crash = format!("deploy {crasher} --name web --port 80 -- exit 3");
    team.fails(&crash, "exit code 3");
    team.ok("deploy --env NAME=three --port 3000", "");
    until_served(url, "NAME=three\n").await;
    let result = team.json("app rollback");
    assert_eq!(result["revision"], 1, "{result}");
    containing(
        result["skipped"].to_string(),
        "revision 2 never became ready",
    )
    .unwrap();
    until_served(url, "NAME=one\n").await;
    until_served(url, "TOKEN=hunter2\n").await;
    team.fails("app rollback", "no earlier working release");
    team.fails(
        "app rollback --to 2",
        "keeps its release: revision 2 crashes",
    );

    team.ok("app scale 2", "");
    let web = &team.json("app list")[0];
    assert!(web["status"] == "Ready" && web["ready"] == 2, "{web}");
    assert_eq!(web["urls"], json!([url]));
    team.write("token", "new");
    team.ok("secret set web TOKEN --from-file token", "");
    until_served(url, "TOKEN=new\n").await;
    team.fails("secret delete TOKEN", "is used by deployment/web");

    team.fails("app delete", "confirm with --yes");
    let result = team.json("app delete --yes");
    assert_eq!(result["kept"], json!(["secret/web"]));
    containing(result["deleted"].to_string(), "tag/shop/web:deploy").unwrap();
    team.ok("secret delete TOKEN", "");
    assert_eq!(team.admin("get deploy,svc,secrets -n shop -o name", ""), "");
}

struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn logs_and_traps_outlast_the_pods_and_need_the_right_to_read_logs() {
    let Some(team) = Team::start(&["--nodes", "2"]) else {
        return;
    };
    team.project("node-port = 30172");
    let url = &format!("{}/panic", team.ok("deploy", ""));
    let followed = team.directory.join("followed");
    let mut follow = team.command("app logs -f");
    let follow = follow.stdout(File::create(&followed).unwrap());
    let _follower = Follower(follow.spawn().unwrap());
    let requests = Cell::new(0);
    let trap = || async {
        containing(get_once(url).await.unwrap_err(), "it failed").unwrap();
        requests.set(requests.get() + 1);
    };
    trap().await;
    team.ok("deploy --scale-to-zero 2s --env NAME=two", "");
    team.until_no_pods().await;
    containing(team.ok("app logs", ""), "] wasm trap: ").unwrap();
    until("a standby has trapped", || async {
        team.until_no_pods().await;
        trap().await;
        containing(team.ok("app logs", ""), " standby] wasm trap: ")
    })
    .await;

    team.admin("create serviceaccount viewer -n shop", "");
    team.admin(
        "create rolebinding v -n shop --clusterrole=view --serviceaccount=shop:viewer",
        "",
    );
    team.log_in("viewer");
    let (logs, status) = (team.ok("app logs", ""), team.json("app status"));
    let traps = status["traps"].as_array().unwrap();
    assert!(traps.len() > 1 && traps[0]["standby"] == false, "{status}");
    containing(traps[0]["output"].to_string(), "asked to").unwrap();
    assert_eq!(
        logs.matches("wasm trap: ").count(),
        requests.get(),
        "{logs}"
    );
    assert_eq!(
        team.ok("app logs --tail 1", ""),
        logs.lines().last().unwrap()
    );
    until("the follower has printed each line once", || async {
        let text = fs::read_to_string(&followed).unwrap();
        (text.trim() == logs).then_some(()).ok_or(text)
    })
    .await;
    team.fails("app delete --yes", "cannot list resource \"secrets\"");

    team.admin("delete rolebinding v -n shop", "");
    team.admin(
        "create role r -n shop --verb=get --resource=deployments,pods",
        "",
    );
    team.admin(
        "create rolebinding r -n shop --role=r --serviceaccount=shop:viewer",
        "",
    );
    team.fails("app logs", "cannot get resource \"pods/log\"");
}

#[tokio::test]
async fn a_spin_app_is_changed_through_its_own_spec() {
    let Some(team) = Team::start(&[]) else {
        return;
    };
    fs::copy(guest("hello.wasm"), team.directory.join("hello.wasm")).unwrap();
    for version in ["v1", "v2"] {
        let manifest = format!(
            "spin_manifest_version = 2\napplication = {{ name = 'api', version = '1.0.{}' }}\n\
             variables.label.required = true\n\
             trigger.http = [{{ route = '/...', component = 'a' }}]\ncomponent.a.source = 'hello.wasm'",
            &version[1..]
        );
        team.write("spin.toml", &manifest);
        team.ok(&format!("image push . shop/api:{version}"), "");
        let variables = json!([{"name": "label", "value": version}]);
        let app = json!({
            "apiVersion": "core.spinkube.dev/v1alpha1", "kind": "SpinApp", "metadata": {"name": "api"},
            "spec": {"image": format!("shop/api:{version}"), "executor": "containerd-shim-spin", "variables": variables},
        });
        until("the SpinApp is ready", || async {
            let admin = team.cluster.kubeconfig();
            team.kubectl
                .run(&admin, "apply -n shop -f -", &app.to_string())?;
            let apps = team.json("app list");
            let is_ready =
                apps[0]["status"] == "Ready" && apps[0]["images"][0] == app["spec"]["image"];
            is_ready.then_some(()).ok_or(apps.to_string())
        })
        .await;
    }
    team.ok("app scale deployment/api 2", "");
    team.ok("app rollback", "");
    let fields = "{.spec.replicas},{.spec.image},{.spec.variables[*].value}";
    let spec = team.admin(&format!("get spinapp api -n shop -o jsonpath={fields}"), "");
    assert_eq!(spec, "2,shop/api:v1,v1");
    team.ok("image delete shop/api:v2", "");
    team.fails("app rollback --to 2", "needs the image shop/api:v2");
    let result = team.json("app delete --yes");
    assert_eq!(result["deleted"], json!(["spinapp/api"]));
    team.until_no_pods().await;
}
