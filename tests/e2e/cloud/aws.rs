//! The exec provider with the program for EC2, against moto's server. The test starts the agent that the instance's user data describes.

use std::process::{Child, Command, Stdio};

use euston_tests::wait::until;
use serde_json::{Value, json};

use super::{Kubectl, POOL_IS_SERVED, pool, repository};
use crate::cluster::{Cluster, binary, finish, free_port};
use crate::web::get_once;

/// Keeps boto3 from looking for real credentials.
const ENVIRONMENT: [&str; 5] = [
    "AWS_ACCESS_KEY_ID=test",
    "AWS_SECRET_ACCESS_KEY=test",
    "AWS_EC2_METADATA_DISABLED=true",
    "MOTO_EC2_LOAD_DEFAULT_AMIS=false",
    "NO_PROXY=127.0.0.1",
];

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

mod nightly {
    use super::*;

    #[tokio::test]
    async fn ec2_instances_join_and_are_returned() {
        let interpreter = repository().join("target/tools/s3/bin/python");
        if !interpreter.exists() {
            return test_support::missing("moto: tests/fetch-s3.sh");
        }
        let port = free_port().to_string();
        let url = format!("http://127.0.0.1:{port}");
        let python = |args: &[&str]| {
            let mut command = Command::new("env");
            command
                .args(ENVIRONMENT)
                .arg(&interpreter)
                .args(args)
                .env("MOTO_URL", &url);
            command
                .current_dir(repository())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            command
        };
        let output = |args: &[&str]| {
            let output = finish(python(args).spawn().unwrap(), args[0]);
            assert!(
                output.status.success(),
                "{}",
                String::from_utf8_lossy(&output.stderr)
            );
            String::from_utf8(output.stdout).unwrap()
        };
        let ec2 = |expression: &str| {
            let client = format!(
                "import base64, boto3\nec2 = boto3.client('ec2', 'us-east-1', endpoint_url='{url}')"
            );
            output(&["-c", &format!("{client}\nprint({expression}, end='')")])
        };
        let mut server = python(&["-m", "moto.server", "-H", "127.0.0.1", "-p", &port]);
        let _moto = Process(
            server
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        );
        until("moto responds", || get_once(&url)).await;
        output(&["control/cloud/aws/test_provider.py"]);

        let dir = tempfile::tempdir().unwrap();
        let subnet = ec2("ec2.describe_subnets()['Subnets'][0]['SubnetId']");
        let mut args = ENVIRONMENT.map(Value::from).to_vec();
        args.extend([
            json!(interpreter),
            json!(repository().join("control/cloud/aws/euston_cloud_aws.py")),
        ]);
        let settings = json!({"region": "us-east-1", "endpointUrl": url, "imageId": "ami-12345678", "subnetIds": [subnet]});
        let config = dir.path().join("cloud.yaml");
        std::fs::write(
            &config,
            json!({"exec": {"command": "/usr/bin/env", "args": args, "config": settings}})
                .to_string(),
        )
        .unwrap();
        let cluster = Cluster::start(&[
            "--cloud-provider=exec",
            "--cloud-config",
            config.to_str().unwrap(),
        ]);
        let kubectl = Kubectl(cluster.kubeconfig());
        kubectl.until(POOL_IS_SERVED, |_| true).await;
        kubectl.apply(&pool("untyped", "minSize: 1, maxSize: 1"));
        kubectl.apply(&pool(
            "ec2",
            "minSize: 1, maxSize: 1, instanceType: t3.small",
        ));
        kubectl
            .shows("describe nodepool untyped", "'instanceType' is required")
            .await;
        let machine = "get nodepool ec2 -o jsonpath={.status.machines[0].providerID}";
        let provider_id = kubectl.until(machine, |id| !id.is_empty()).await;
        let id = provider_id.rsplit('/').next().unwrap();

        let attribute =
            format!("ec2.describe_instance_attribute(InstanceId='{id}', Attribute='userData')");
        let user_data = ec2(&format!(
            "base64.b64decode({attribute}['UserData']['Value']).decode()"
        ));
        let user_data: Value =
            serde_json::from_str(user_data.strip_prefix("#cloud-config\n").unwrap()).unwrap();
        let file = |index: usize| user_data["write_files"][index]["content"].as_str().unwrap();
        let script = file(1)
            .replace("/usr/bin/euston", binary().to_str().unwrap())
            .replace(
                "/var/lib/euston",
                dir.path().join("agent").to_str().unwrap(),
            )
            .replace("/etc/euston/join-token", file(0));
        let script = format!(
            "{} --address=127.0.0.2 --agent-port={}",
            script.trim_end(),
            free_port()
        );
        let agent = Process(
            Command::new("sh")
                .args(["-c", &script])
                .stdout(Stdio::null())
                .spawn()
                .unwrap(),
        );
        let node = kubectl
            .until("get nodes -l cloud.euston.dev/pool -o yaml", |node| {
                node.contains("ExternalIP")
            })
            .await;
        for part in [
            &provider_id,
            "kubernetes.io/region: us-east-1",
            "instance-type: t3.small",
        ] {
            assert!(node.contains(part), "{part}: {node}");
        }

        kubectl
            .run("delete nodepools --all --wait=false", "")
            .unwrap();
        kubectl
            .shows(
                "get nodepool ec2 -o jsonpath={.status.machines[0].phase}",
                "Deleting",
            )
            .await;
        drop(agent);
        kubectl.until(POOL_IS_SERVED, str::is_empty).await;
        let state = ec2(&format!(
            "ec2.describe_instances(InstanceIds=['{id}'])['Reservations'][0]['Instances'][0]['State']['Name']"
        ));
        assert_eq!(state, "terminated");
    }
}
