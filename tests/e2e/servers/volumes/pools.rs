//! The machines of node pools after a restore.

use super::*;
use crate::cloud::{POOL_IS_SERVED, pool};
use crate::servers::cloud::Instances;

fn cloud_flags(site: &Site) -> (Instances, [String; 3]) {
    let (instances, config) = (Instances(site.data("cloud")), site.file("cloud.yaml"));
    fs::write(
        &config,
        json!({"local": {"directory": instances.0}}).to_string(),
    )
    .unwrap();
    let config = format!("--cloud-config={config}");
    (
        instances,
        ["--no-agent".into(), "--cloud-provider=local".into(), config],
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_elsewhere_keeps_the_machine_with_a_volume() {
    let site = Site::new();
    let (instances, flags) = cloud_flags(&site);
    let flags = flags.each_ref().map(String::as_str);
    let mut server = site.server(1, None, &flags);
    site.kubectl("s1").until(POOL_IS_SERVED, |_| true).await;
    site.kubectl("s1")
        .apply(&pool("workers", "maxSize: 2, scaleDownDelay: 1s"));
    site.deploy_with(toolbox(json!({}))).await;
    let machine = instances.list().pop().unwrap();
    site.back_up();
    server.kill();

    let restore = [
        "--restore-from",
        &site.backups(),
        "--restore-node-grace",
        "1s",
    ];
    let _server = site.server(2, None, &[&flags[..], &restore].concat());
    let kubectl = site.kubectl("s2");
    // Until then, the pod on the old machine responds to exec, and the bound volume has that machine's label.
    kubectl.shows("get events -A", "VolumeRestored").await;
    site.has_data("s2").await;
    kubectl
        .shows("get events -A", "is kept because it holds")
        .await;
    assert!(machine.join("data").exists());

    let name = machine.file_name().unwrap().to_str().unwrap();
    kubectl
        .run(&format!("delete pv -l kubernetes.io/hostname={name}"), "")
        .unwrap();
    until("the machine is deleted", || async {
        (!machine.exists()).then_some(()).ok_or_else(String::new)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_that_is_newer_than_the_backup_is_adopted_with_its_volume() {
    let site = Site::new();
    let (instances, flags) = cloud_flags(&site);
    let flags = flags.each_ref().map(String::as_str);
    let mut server = site.server(1, None, &flags);
    let kubectl = site.kubectl("s1");
    kubectl.until(POOL_IS_SERVED, |_| true).await;
    kubectl.apply(&pool("workers", "maxSize: 2, scaleDownDelay: 1s"));
    site.back_up();
    site.deploy_with(toolbox(json!({}))).await;
    let machines = instances.list();
    server.kill();
    fs::remove_dir_all(site.data("s1")).unwrap();

    let _server = site.server(
        1,
        None,
        &[&flags[..], &["--restore-from", &site.backups()]].concat(),
    );
    site.has_event("NodeAdopted").await;
    kubectl.shows("get pv", "Released").await;
    site.has_event("it holds the PersistentVolume").await;
    assert_eq!(instances.list(), machines);
    // Fails for a node without a credential.
    site.ask("s1", &["certificate", "rotate"]);
}
