"""Tests the provider against moto's server at MOTO_URL. `tests/e2e/cloud/aws.rs` starts that, and runs this file.

moto has no throttling, capacity limits, idempotency or eventual consistency, so a proxy returns EC2's documented responses for those.
"""

import base64
import http.server
import json
import os
import pathlib
import re
import threading
import unittest
import urllib.error
import urllib.parse
import urllib.request
import uuid

import boto3

import euston_cloud_aws

MOTO = os.environ["MOTO_URL"]
ec2 = boto3.client("ec2", region_name="us-east-1", endpoint_url=MOTO)
elb = boto3.client("elbv2", region_name="us-east-1", endpoint_url=MOTO)


class Proxy(http.server.BaseHTTPRequestHandler):
    """Forwards to moto with pages of five, unless a fault is queued for the action."""

    faults = {}
    requests = []

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        fields = dict(urllib.parse.parse_qsl(body.decode()))
        self.requests.append(fields)
        queued = self.faults.get(fields["Action"])
        if fault := queued.pop(0) if queued else refusal(fields):
            status, response = fault
        else:
            body = re.sub(rb"MaxResults=\d+", b"MaxResults=5", body)
            headers = {name: self.headers[name] for name in ("Authorization", "Content-Type")}
            try:
                with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(urllib.request.Request(MOTO, body, headers), timeout=60) as reply:
                    status, response = 200, reply.read()
            except urllib.error.HTTPError as error:
                status, response = error.code, error.read()
        self.send_response(status)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    def log_message(self, *_):
        pass


def error(status, code):
    return status, f"<Response><Errors><Error><Code>{code}</Code><Message>injected</Message></Error></Errors></Response>".encode()


def refusal(fields):
    """The account has the manual's IAM policy, and enables tags in the instance metadata by default."""
    action = fields["Action"]
    if action not in PERMITTED and not (action.startswith("Describe") and fields["Version"] == elb.meta.service_model.api_version):
        return error(403, "UnauthorizedOperation")
    has_slash = any("/" in value for name, value in fields.items() if name.endswith(".Key"))
    if action == "RunInstances" and has_slash and fields.get("MetadataOptions.InstanceMetadataTags") != "disabled":
        return error(400, "InvalidParameterValue")
    return None


MANUAL = (pathlib.Path(__file__).parents[3] / "docs/operations/cloud-providers.md").read_text()
PERMITTED = set(re.findall(r"`(?:\w+:)?(\w+)`", MANUAL.partition("| IAM actions |")[2].partition("\n\n")[0]))
NOTHING = 200, b"<DescribeInstancesResponse><reservationSet/></DescribeInstancesResponse>"
proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
threading.Thread(target=proxy.serve_forever, daemon=True).start()
ZONES = {subnet["AvailabilityZone"]: subnet["SubnetId"] for subnet in ec2.describe_subnets()["Subnets"]}


class Provider(unittest.TestCase):
    def setUp(self):
        self.cluster = str(uuid.uuid4())
        Proxy.faults.clear()
        Proxy.requests.clear()

    def call(self, operation, cluster=None, settings=None, **fields):
        config = {
            "region": "us-east-1", "endpointUrl": f"http://127.0.0.1:{proxy.server_port}", "imageId": "ami-12345678",
            "instanceType": "t3.small", "subnetIds": [ZONES["us-east-1a"], ZONES["us-east-1b"]],
        }
        request = {"apiVersion": euston_cloud_aws.API_VERSION, "operation": operation, "cluster": cluster or self.cluster}
        return euston_cloud_aws.respond(json.dumps(request | {"config": config | (settings or {})} | fields))

    def create(self, name, token="token", labels=None, **more):
        new = {"name": name, "pool": "web", "instanceType": None, "labels": labels or {}, "agentArgs": ["--x=a b'$(c)"], "token": token}
        return self.call("createInstance", instance=new, **more)

    def ensure(self, ports, nodes, **more):
        balancer = {
            "name": "ashop", "annotations": {}, "loadBalancerIP": None, "sourceRanges": [], "healthCheckNodePort": None,
            "ports": [{"protocol": "TCP", "port": port, "nodePort": node_port} for port, node_port in ports.items()],
            "nodes": [{"providerID": node} for node in nodes],
        }
        return self.call("ensureLoadBalancer", loadBalancer=balancer | more)

    def sent(self, action):
        return [fields for fields in Proxy.requests if fields["Action"] == action]

    def test_a_listing_has_every_page_or_fails(self):
        names = [f"web-{number}" for number in range(6)]
        for name in names:
            self.create(name)
        self.create("theirs", cluster="other")
        self.assertEqual(sorted(one["name"] for one in self.call("listInstances")["instances"]), names)
        self.assertIn("NextToken", self.sent("DescribeInstances")[-1])
        Proxy.faults["DescribeInstances"] = [None, error(403, "UnauthorizedOperation")]
        self.assertEqual(self.call("listInstances").keys(), {"error"})

    def test_a_throttled_creation_is_repeated_with_its_client_token(self):
        Proxy.faults["RunInstances"] = [error(503, "RequestLimitExceeded")]
        self.assertEqual(self.create("web-a", labels={"topology.kubernetes.io/zone": "us-east-1b"})["instance"]["zone"], "us-east-1b")
        first, second = self.sent("RunInstances")
        self.assertEqual(first, second)
        self.assertRegex(first["ClientToken"], r"^\w{64}$")
        config = json.loads(base64.b64decode(first["UserData"]).removeprefix(b"#cloud-config\n"))
        self.assertIn("""'--x=a b'"'"'$(c)'""", config["write_files"][1]["content"])

    def test_a_repeated_creation_makes_no_second_instance(self):
        created = self.create("web-a")["instance"]
        self.assertEqual(self.create("web-a", "another token")["instance"]["providerID"], created["providerID"])
        # The instance has not propagated to DescribeInstances yet.
        Proxy.faults.update(DescribeInstances=[NOTHING], RunInstances=[error(400, "IdempotentParameterMismatch")])
        self.assertEqual(self.create("web-a", "another token")["error"]["code"], "Transient")
        first, second = self.sent("RunInstances")
        self.assertEqual((first["ClientToken"], first["SubnetId"]), (second["ClientToken"], second["SubnetId"]))

    def test_errors_are_classified(self):
        for code, expect in [("VcpuLimitExceeded", "InsufficientCapacity"), ("InvalidAMIID.NotFound", "Invalid")]:
            Proxy.faults["RunInstances"] = [error(400, code)]
            self.assertEqual(self.create("web-a")["error"]["code"], expect)
        self.assertIn("config.imageID", self.create("web-a", settings={"imageID": "x"})["error"]["message"])

    def test_only_this_clusters_instances_are_terminated(self):
        ours = self.create("web-a")["instance"]["providerID"]
        self.assertEqual(self.call("deleteInstance", cluster="other", providerID=ours)["error"]["code"], "Invalid")
        self.assertEqual(self.call("deleteInstance", providerID="aws:///us-east-1a/i-0123456789abcdef0"), {})
        self.assertEqual(self.sent("TerminateInstances"), [])
        self.assertEqual(self.call("deleteInstance", providerID=ours), {})
        self.assertTrue(self.call("listInstances")["instances"][0]["terminated"])

    def test_a_load_balancer_follows_its_ports_and_nodes(self):
        ids = [self.create(name)["instance"]["providerID"] for name in ("web-a", "web-b")]
        ensure = self.ensure
        self.assertIn("ashop", ensure({80: 30080, 81: 30081}, ids)["ingress"][0]["hostname"])
        ensure({80: 30080}, ids[1:] + [None])
        (group,) = elb.describe_target_groups()["TargetGroups"]
        (listener,) = elb.describe_listeners(LoadBalancerArn=group["LoadBalancerArns"][0])["Listeners"]
        (target,) = elb.describe_target_health(TargetGroupArn=group["TargetGroupArn"])["TargetHealthDescriptions"]
        self.assertEqual((listener["Port"], group["Port"], target["Target"]["Id"]), (80, 30080, ids[1].rpartition("/")[2]))
        self.assertIn("does not belong", self.call("deleteLoadBalancer", "other", name="ashop")["error"]["message"])
        Proxy.faults["DescribeSecurityGroups"] = [error(403, "UnauthorizedOperation")]
        for _ in range(2):
            self.assertEqual(self.call("deleteLoadBalancer", name="ashop"), {})
        self.assertEqual(elb.describe_target_groups()["TargetGroups"] + elb.describe_load_balancers()["LoadBalancers"], [])

    def test_source_ranges_become_a_security_group(self):
        for ranges, expect in [(["192.0.2.1/24", "::/0"], ["192.0.2.0/24"]), ([], ["0.0.0.0/0"]), (["::/0"], [])]:
            self.assertIn("ingress", self.ensure({80: 30080}, [], sourceRanges=ranges))
            (balancer,) = elb.describe_load_balancers()["LoadBalancers"]
            (group,) = ec2.describe_security_groups(GroupIds=balancer["SecurityGroups"])["SecurityGroups"]
            self.assertEqual([one["CidrIp"] for rule in group["IpPermissions"] for one in rule["IpRanges"]], expect)
        # The load balancer's network interfaces outlast it.
        Proxy.faults["DeleteSecurityGroup"] = [error(400, "DependencyViolation")]
        self.assertEqual(self.call("deleteLoadBalancer", name="ashop")["error"]["code"], "Transient")
        self.assertEqual(self.call("deleteLoadBalancer", name="ashop"), {})
        self.assertNotIn(group["GroupId"], [one["GroupId"] for one in ec2.describe_security_groups()["SecurityGroups"]])

    def test_a_restriction_that_cannot_be_enforced_closes_the_load_balancer(self):
        self.addCleanup(self.call, "deleteLoadBalancer", name="ashop")
        for restriction in [
            {"sourceRanges": ["10.0.0.0/8"]},
            {"annotations": {"service.beta.kubernetes.io/aws-load-balancer-internal": "true"}},
            {"restrictions": ["networking.gke.io/load-balancer-type"]},
        ]:
            self.assertIn("ingress", self.ensure({80: 30080}, []))
            self.assertIn("serves no client", self.ensure({80: 30080}, [], **restriction)["error"]["message"])
            (balancer,) = elb.describe_load_balancers()["LoadBalancers"]
            self.assertEqual(elb.describe_listeners(LoadBalancerArn=balancer["LoadBalancerArn"])["Listeners"], [])

    def test_a_spot_interruption_notice_is_listed(self):
        marked = self.create("web-a", settings={"spot": True})["instance"]["providerID"].rpartition("/")[2]
        self.create("web-b", settings={"spot": True})
        item = f"<item><instanceId>{marked}</instanceId><status><code>marked-for-termination</code></status></item>"
        notice = f"<Response><spotInstanceRequestSet>{item}</spotInstanceRequestSet></Response>"
        Proxy.faults["DescribeSpotInstanceRequests"] = [(200, notice.encode()), error(403, "UnauthorizedOperation")]
        for interrupted, has_warning in [(True, False), (False, True), (False, False)]:
            listing = self.call("listInstances")
            self.assertEqual({one["name"]: one["interrupted"] for one in listing["instances"]}, {"web-a": interrupted, "web-b": False})
            self.assertEqual("warning" in listing, has_warning)
        self.assertEqual(self.sent("DescribeSpotInstanceRequests")[0]["Filter.1.Value.1"], "marked-for-termination")


if __name__ == "__main__":
    unittest.main()
