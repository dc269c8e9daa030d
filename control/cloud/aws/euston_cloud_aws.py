#!/usr/bin/env python3
"""Euston's exec cloud provider for Amazon EC2 and Network Load Balancers. See docs/operations/cloud-providers.md.

Reads one JSON request from stdin and writes one JSON response to stdout. Needs boto3, which finds the credentials.
"""

import hashlib
import json
import shlex
import sys
from collections.abc import Iterator
from typing import Any

import boto3  # type: ignore[import-not-found, import-untyped, unused-ignore]
from botocore.config import Config  # type: ignore[import-not-found, import-untyped, unused-ignore]
from botocore.exceptions import BotoCoreError, ClientError  # type: ignore[import-not-found, import-untyped, unused-ignore]

Json = dict[str, Any]

API_VERSION = "exec.cloud.euston.dev/v1"
CLUSTER_TAG = "euston.dev/cluster"
POOL_TAG = "euston.dev/pool"
NODE_TAG = "euston.dev/node"
ZONE_LABEL = "topology.kubernetes.io/zone"
ANNOTATION_PREFIX = "service.beta.kubernetes.io/aws-load-balancer-"
BINARY = "/usr/bin/euston"

# Settings that a pool may override, and those of the whole cluster.
POOL_SETTINGS = {
    "imageId", "instanceType", "subnetIds", "securityGroupIds", "instanceProfile", "keyName", "spot", "download", "agentArgs", "tags",
}
SETTINGS = POOL_SETTINGS | {"region", "endpointUrl", "loadBalancerSubnetIds", "pools"}

CAPACITY_ERRORS = {
    "InstanceLimitExceeded", "InsufficientCapacity", "InsufficientFreeAddressesInSubnet", "InsufficientHostCapacity",
    "InsufficientInstanceCapacity", "MaxSpotInstanceCountExceeded", "SpotMaxPriceTooLow", "UnfulfillableCapacity", "VcpuLimitExceeded",
}
# Client errors that pass: throttling, and objects whose state has not propagated.
TRANSIENT_ERRORS = {
    "IncorrectInstanceState", "InvalidTarget", "RequestExpired", "RequestLimitExceeded", "ResourceInUse", "Throttling",
}


class Failure(Exception):
    """An error of the protocol. `code` is InsufficientCapacity, Invalid or Transient."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def error_code(error: Any) -> str:
    return str(error.response.get("Error", {}).get("Code", ""))


def classify(error: Any) -> str:
    if error_code(error) in CAPACITY_ERRORS:
        return "InsufficientCapacity"
    status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 500)
    return "Transient" if status >= 500 or error_code(error) in TRANSIENT_ERRORS else "Invalid"


def digest(*parts: object) -> str:
    return hashlib.sha256("/".join(map(str, parts)).encode()).hexdigest()


def tags_of(resource: Json) -> dict[str, str]:
    return {tag["Key"]: tag.get("Value", "") for tag in resource.get("Tags", [])}


def tag_list(tags: dict[str, str]) -> list[Json]:
    return [{"Key": key, "Value": value} for key, value in tags.items()]


def pages(client: Any, operation: str, key: str, **arguments: Any) -> Iterator[Json]:
    """Yields the items of every page. A page may be empty and still have a successor."""
    for page in client.get_paginator(operation).paginate(**arguments):
        yield from page[key]


def user_data(new: Json, settings: Json) -> str:
    """A cloud-config that runs the agent as a service. JSON is valid YAML, and quotes every value."""
    command = [BINARY, "agent", "--data-dir=/var/lib/euston", "--token=/etc/euston/join-token"]
    command += new["agentArgs"] + settings.get("agentArgs", [])
    unit = (
        "[Unit]\nDescription=Euston agent\nWants=network-online.target\nAfter=network-online.target\n"
        "[Service]\nType=notify\nExecStart=/etc/euston/run-agent\nRestart=always\nRestartSec=2\nTimeoutStartSec=infinity\n"
        "[Install]\nWantedBy=multi-user.target\n"
    )
    steps = ["systemctl daemon-reload", "systemctl enable --now --no-block euston-pool-agent"]
    if download := settings.get("download"):
        checksum = shlex.quote(f"{download['sha256']}  {BINARY}.new")
        steps[:0] = [
            f"curl --fail --location --retry 5 --output {BINARY}.new --url {shlex.quote(download['url'])}",
            f"echo {checksum} | sha256sum --check",
            f"install -m 755 {BINARY}.new {BINARY}",
        ]
    files = [
        ("/etc/euston/join-token", "0600", new["token"]),
        ("/etc/euston/run-agent", "0700", f"#!/bin/sh\nexec {shlex.join(command)}\n"),
        ("/etc/systemd/system/euston-pool-agent.service", "0644", unit),
    ]
    config = {
        "write_files": [{"path": path, "permissions": mode, "content": content} for path, mode, content in files],
        "runcmd": [["sh", "-ec", "\n".join(steps)]],
    }
    return "#cloud-config\n" + json.dumps(config, ensure_ascii=False)


class Provider:
    def __init__(self, cluster: str, config: Json) -> None:
        unknown = [f"config.{key}" for key in config.keys() - SETTINGS]
        for pool, settings in config.get("pools", {}).items():
            unknown += [f"config.pools.{pool}.{key}" for key in settings.keys() - POOL_SETTINGS]
        if unknown:
            raise Failure("Invalid", f"unknown settings: {', '.join(sorted(unknown))}")
        self.cluster = cluster
        self.config = config
        self.ec2 = self.client("ec2")

    def client(self, service: str) -> Any:
        # The standard mode repeats throttled and failed requests, with exponential back-off and jitter.
        limits = Config(retries={"mode": "standard", "total_max_attempts": 5}, connect_timeout=5, read_timeout=20)
        return boto3.client(service, region_name=self.config["region"], endpoint_url=self.config.get("endpointUrl"), config=limits)

    def describe(self, instance: Json) -> Json:
        tags, zone = tags_of(instance), instance["Placement"]["AvailabilityZone"]
        fields = {"InternalIP": "PrivateIpAddress", "ExternalIP": "PublicIpAddress", "InternalDNS": "PrivateDnsName", "ExternalDNS": "PublicDnsName"}
        return {
            "providerID": f"aws:///{zone}/{instance['InstanceId']}",
            "cluster": tags.get(CLUSTER_TAG, ""),
            "name": tags.get(NODE_TAG) or instance.get("PrivateDnsName", ""),
            "pool": tags.get(POOL_TAG) if NODE_TAG in tags else None,
            "terminated": instance["State"]["Name"] in ("shutting-down", "terminated"),
            "addresses": [{"type": kind, "address": instance[field]} for kind, field in fields.items() if instance.get(field)],
            "region": self.config["region"],
            "zone": zone,
            "instanceType": instance["InstanceType"],
        }

    def instances(self, node: str | None = None) -> list[Json]:
        filters = [{"Name": f"tag:{CLUSTER_TAG}", "Values": [self.cluster]}]
        if node:
            filters.append({"Name": f"tag:{NODE_TAG}", "Values": [node]})
        reservations = pages(self.ec2, "describe_instances", "Reservations", Filters=filters, PaginationConfig={"PageSize": 1000})
        return [self.describe(instance) for reservation in reservations for instance in reservation["Instances"]]

    def subnet(self, new: Json, settings: Json) -> str:
        """The same for every attempt: with a subnet, a client token is idempotent only within its zone."""
        subnets: list[str] = sorted(settings["subnetIds"])
        if zone := new["labels"].get(ZONE_LABEL):
            found = self.ec2.describe_subnets(SubnetIds=subnets)["Subnets"]
            subnets = sorted(subnet["SubnetId"] for subnet in found if subnet["AvailabilityZone"] == zone)
        if not subnets:
            raise Failure("Invalid", f"config.subnetIds has no subnet in the zone {zone or 'of any pool'}")
        return subnets[int(digest(new["name"]), 16) % len(subnets)]

    def create_instance(self, new: Json) -> Json:
        if existing := self.instances(new["name"]):
            return existing[0]
        settings = self.config | self.config.get("pools", {}).get(new["pool"], {})
        ours = {CLUSTER_TAG: self.cluster, POOL_TAG: new["pool"], NODE_TAG: new["name"]}
        tags = tag_list({"Name": new["name"]} | settings.get("tags", {}) | ours)
        arguments = {
            "MinCount": 1,
            "MaxCount": 1,
            "ClientToken": digest(self.cluster, new["name"]),
            "ImageId": settings["imageId"],
            "InstanceType": new["instanceType"] or settings["instanceType"],
            "SubnetId": self.subnet(new, settings),
            "UserData": user_data(new, settings),
            # Tagged in the same call, so that no instance exists that a listing cannot find.
            "TagSpecifications": [{"ResourceType": kind, "Tags": tags} for kind in ("instance", "volume")],
            "MetadataOptions": {"HttpTokens": "required"},
            "InstanceInitiatedShutdownBehavior": "terminate",
            "SecurityGroupIds": settings.get("securityGroupIds"),
            "KeyName": settings.get("keyName"),
            "IamInstanceProfile": settings.get("instanceProfile") and {"Name": settings["instanceProfile"]},
            "InstanceMarketOptions": settings.get("spot") and {"MarketType": "spot"},
        }
        try:
            response = self.ec2.run_instances(**{name: value for name, value in arguments.items() if value})
        except ClientError as error:
            # An earlier attempt, with another join token in its user data, created the instance.
            if error_code(error) == "IdempotentParameterMismatch":
                raise Failure("Transient", f"the instance of {new['name']} exists, and is not listed yet") from error
            raise
        return self.describe(response["Instances"][0] | {"Tags": tags})

    def delete_instance(self, provider_id: str) -> None:
        instance_id = provider_id.rpartition("/")[2]
        if not provider_id.startswith("aws://") or not instance_id.startswith("i-"):
            raise Failure("Invalid", f"{provider_id} is not an EC2 instance")
        try:
            for reservation in self.ec2.describe_instances(InstanceIds=[instance_id])["Reservations"]:
                tags = tags_of(reservation["Instances"][0])
                if tags.get(CLUSTER_TAG) != self.cluster or POOL_TAG not in tags:
                    raise Failure("Invalid", f"{instance_id} does not belong to a pool of this cluster")
                self.ec2.terminate_instances(InstanceIds=[instance_id])
        except ClientError as error:
            # If it is merely too new to be visible, a later listing shows it, and Euston deletes it then.
            if error_code(error) != "InvalidInstanceID.NotFound":
                raise


class Balancer:
    """One Network Load Balancer, with a listener and a target group for each port."""

    def __init__(self, provider: Provider, name: str) -> None:
        self.provider = provider
        self.name = name
        self.elb = provider.client("elbv2")
        self.tags = tag_list({CLUSTER_TAG: provider.cluster})
        # A target group's name has at most 32 characters.
        self.group_prefix = f"euston-{digest(provider.cluster, name)[:16]}-"

    def find(self) -> Json | None:
        try:
            found: Json = self.elb.describe_load_balancers(Names=[self.name])["LoadBalancers"][0]
        except ClientError as error:
            if error_code(error) == "LoadBalancerNotFound":
                return None
            raise
        tags = tags_of(self.elb.describe_tags(ResourceArns=[found["LoadBalancerArn"]])["TagDescriptions"][0])
        if tags.get(CLUSTER_TAG) != self.provider.cluster:
            raise Failure("Invalid", f"the load balancer {self.name} does not belong to this cluster")
        return found

    def groups(self) -> dict[str, str]:
        groups = pages(self.elb, "describe_target_groups", "TargetGroups")
        return {group["TargetGroupName"]: group["TargetGroupArn"] for group in groups if group["TargetGroupName"].startswith(self.group_prefix)}

    def ensure(self, wanted: Json) -> list[Json]:
        annotations = wanted["annotations"].items()
        options = {key.removeprefix(ANNOTATION_PREFIX): value for key, value in annotations if key.startswith(ANNOTATION_PREFIX)}
        unsupported = [ANNOTATION_PREFIX + key for key in options.keys() - {"scheme"}]
        unsupported += [field for field in ("loadBalancerIP", "sourceRanges") if wanted[field]]
        if len({port["port"] for port in wanted["ports"]}) < len(wanted["ports"]):
            unsupported.append("TCP and UDP on one port")
        if unsupported:
            raise Failure("Invalid", f"not supported: {', '.join(sorted(unsupported))}")
        config, scheme = self.provider.config, options.get("scheme", "internet-facing")
        subnets = config.get("loadBalancerSubnetIds") or config["subnetIds"]
        balancer = self.find() or self.elb.create_load_balancer(
            Name=self.name, Type="network", Scheme=scheme, Subnets=subnets, Tags=self.tags
        )["LoadBalancers"][0]
        if balancer["Scheme"] != scheme:
            raise Failure("Invalid", "the scheme of a load balancer cannot change; recreate the Service")
        arn, groups = balancer["LoadBalancerArn"], self.groups()
        listeners = {listener["Port"]: listener for listener in pages(self.elb, "describe_listeners", "Listeners", LoadBalancerArn=arn)}
        ids = (node["providerID"] or "" for node in wanted["nodes"])
        targets = {provider_id.rpartition("/")[2] for provider_id in ids if provider_id.startswith("aws://")}
        for port in wanted["ports"]:
            health_port = str(wanted["healthCheckNodePort"] or "traffic-port")
            name = self.group_prefix + digest(port["protocol"], port["nodePort"], health_port)[:8]
            health = {"HealthCheckProtocol": "HTTP", "HealthCheckPath": "/healthz"} if wanted["healthCheckNodePort"] else {"HealthCheckProtocol": "TCP"}
            group = groups.pop(name, None) or self.elb.create_target_group(
                Name=name, Protocol=port["protocol"], Port=port["nodePort"], VpcId=balancer["VpcId"], TargetType="instance",
                HealthCheckPort=health_port, Tags=self.tags, **health,
            )["TargetGroups"][0]["TargetGroupArn"]
            forward = {"Protocol": port["protocol"], "Port": port["port"], "DefaultActions": [{"Type": "forward", "TargetGroupArn": group}]}
            listener = listeners.pop(port["port"], None)
            if listener is None:
                self.elb.create_listener(LoadBalancerArn=arn, **forward)
            elif listener["DefaultActions"][0].get("TargetGroupArn") != group:
                self.elb.modify_listener(ListenerArn=listener["ListenerArn"], **forward)
            self.set_targets(group, targets)
        for listener in listeners.values():
            self.elb.delete_listener(ListenerArn=listener["ListenerArn"])
        for group in groups.values():
            self.elb.delete_target_group(TargetGroupArn=group)
        return [{"hostname": balancer["DNSName"]}]

    def set_targets(self, group: str, wanted: set[str]) -> None:
        described = self.elb.describe_target_health(TargetGroupArn=group)["TargetHealthDescriptions"]
        current = {one["Target"]["Id"] for one in described if one.get("TargetHealth", {}).get("State") != "draining"}
        for change, ids in ((self.elb.deregister_targets, current - wanted), (self.elb.register_targets, wanted - current)):
            if ids:
                change(TargetGroupArn=group, Targets=[{"Id": one} for one in sorted(ids)])

    def delete(self) -> None:
        if balancer := self.find():
            self.elb.delete_load_balancer(LoadBalancerArn=balancer["LoadBalancerArn"])
        for group in self.groups().values():
            self.elb.delete_target_group(TargetGroupArn=group)


def handle(request: Json) -> Json:
    if request["apiVersion"] != API_VERSION:
        raise Failure("Invalid", f"apiVersion must be {API_VERSION}")
    provider = Provider(request["cluster"], request["config"] or {})
    match request["operation"]:
        case "createInstance":
            return {"instance": provider.create_instance(request["instance"])}
        case "listInstances":
            return {"instances": provider.instances()}
        case "deleteInstance":
            provider.delete_instance(request["providerID"])
        case "ensureLoadBalancer":
            return {"ingress": Balancer(provider, request["loadBalancer"]["name"]).ensure(request["loadBalancer"])}
        case "deleteLoadBalancer":
            Balancer(provider, request["name"]).delete()
        case other:
            raise Failure("Invalid", f"unknown operation {other!r}")
    return {}


def respond(text: str) -> Json:
    try:
        return handle(json.loads(text))
    except Failure as error:
        code, message = error.code, str(error)
    except ClientError as error:
        code, message = classify(error), str(error)
    except BotoCoreError as error:
        code, message = "Transient", str(error)
    except KeyError as error:
        code, message = "Invalid", f"the setting or field {error} is required"
    except (AttributeError, TypeError, ValueError) as error:
        code, message = "Invalid", f"malformed request or configuration: {error}"
    return {"error": {"code": code, "message": message}}


if __name__ == "__main__":
    json.dump({"apiVersion": API_VERSION} | respond(sys.stdin.read()), sys.stdout)
