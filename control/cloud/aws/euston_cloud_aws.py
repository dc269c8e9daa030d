#!/usr/bin/env python3
"""Euston's exec cloud provider for Amazon EC2 and Network Load Balancers. See docs/operations/cloud-providers.md.

Reads one JSON request from stdin and writes one JSON response to stdout. Needs boto3, which finds the credentials.
"""

import hashlib
import ipaddress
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
ANY_CLIENT = "0.0.0.0/0"
# The statuses of a spot request during the two minutes before its instance ends.
INTERRUPTIONS = ["marked-for-termination", "marked-for-stop"]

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
    "DependencyViolation", "IncorrectInstanceState", "InvalidGroup.Duplicate", "InvalidGroup.NotFound", "InvalidSecurityGroup",
    "InvalidTarget", "RequestExpired", "RequestLimitExceeded", "ResourceInUse", "Throttling",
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
        return [instance for reservation in reservations for instance in reservation["Instances"]]

    def list_instances(self) -> Json:
        instances, interrupted, response = self.instances(), set(), {}
        if any(instance.get("InstanceLifecycle") == "spot" for instance in instances):
            filters = [{"Name": "status-code", "Values": INTERRUPTIONS}]
            try:
                requests = pages(self.ec2, "describe_spot_instance_requests", "SpotInstanceRequests", Filters=filters)
                interrupted = {request.get("InstanceId") for request in requests}
            except (BotoCoreError, ClientError) as error:
                # The listing is still complete, and the cluster cannot scale without it.
                response["warning"] = f"cannot read spot interruption notices: {error}"
        return response | {"instances": [self.describe(one) | {"interrupted": one["InstanceId"] in interrupted} for one in instances]}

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
            return self.describe(existing[0])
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
            # An account may enable tags in the metadata by default, and then refuses tag keys with a slash.
            "MetadataOptions": {"HttpTokens": "required", "InstanceMetadataTags": "disabled"},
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
    """One Network Load Balancer, with a listener and a target group for each port, and a security group if it has source ranges."""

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

    def security_group(self) -> Json | None:
        filters = [{"Name": "group-name", "Values": [self.group_prefix + "clients"]}, {"Name": f"tag:{CLUSTER_TAG}", "Values": [self.provider.cluster]}]
        return next(pages(self.provider.ec2, "describe_security_groups", "SecurityGroups", Filters=filters), None)

    def allow(self, ranges: set[str], subnet: str) -> str:
        """Returns the ID of a security group that admits exactly these ranges."""
        ec2 = self.provider.ec2
        group = self.security_group() or ec2.create_security_group(
            GroupName=self.group_prefix + "clients", Description=f"Clients of the load balancer {self.name}",
            VpcId=ec2.describe_subnets(SubnetIds=[subnet])["Subnets"][0]["VpcId"],
            TagSpecifications=[{"ResourceType": "security-group", "Tags": self.tags}],
        )
        rules = (rule for rule in group.get("IpPermissions", []) if rule["IpProtocol"] == "-1")
        current = {one["CidrIp"] for rule in rules for one in rule["IpRanges"]}
        for change, cidrs in ((ec2.revoke_security_group_ingress, current - ranges), (ec2.authorize_security_group_ingress, ranges - current)):
            if cidrs:
                change(GroupId=group["GroupId"], IpPermissions=[{"IpProtocol": "-1", "IpRanges": [{"CidrIp": one} for one in sorted(cidrs)]}])
        return str(group["GroupId"])

    def refuse(self, balancer: Json | None, why: str) -> Failure:
        """Closes a load balancer that would admit more clients than its Service allows."""
        if balancer:
            for listener in list(pages(self.elb, "describe_listeners", "Listeners", LoadBalancerArn=balancer["LoadBalancerArn"])):
                self.elb.delete_listener(ListenerArn=listener["ListenerArn"])
        return Failure("Invalid", f"the load balancer serves no client: {why}")

    def restrict(self, balancer: Json | None, wanted: Json, scheme: str, subnet: str) -> list[str]:
        """Enforces the Service's restrictions, and returns the security groups for a new load balancer."""
        if unknown := set(wanted.get("restrictions", [])) - {ANNOTATION_PREFIX + "scheme", ANNOTATION_PREFIX + "internal"}:
            raise self.refuse(balancer, f"not supported: {', '.join(sorted(unknown))}")
        if balancer and scheme == "internal" != balancer["Scheme"]:
            raise self.refuse(balancer, "its scheme cannot change; recreate the Service")
        try:
            networks = [ipaddress.ip_network(one, strict=False) for one in wanted["sourceRanges"] or [ANY_CLIENT]]
        except ValueError as error:
            raise self.refuse(balancer, f"sourceRanges: {error}") from error
        # The load balancer has only IPv4 addresses.
        ranges = {str(network) for network in networks if network.version == 4}
        has_group = bool(balancer and balancer.get("SecurityGroups"))
        if ANY_CLIENT in ranges and not has_group:
            return []
        if balancer and not has_group:
            raise self.refuse(balancer, "it was created without sourceRanges, and AWS cannot add a security group to it; recreate the Service")
        return [self.allow(ranges, subnet)]

    def ensure(self, wanted: Json) -> list[Json]:
        annotations = wanted["annotations"].items()
        options = {key.removeprefix(ANNOTATION_PREFIX): value for key, value in annotations if key.startswith(ANNOTATION_PREFIX)}
        is_internal = options.get("internal", "false").lower() not in ("", "false")
        scheme = "internal" if is_internal else options.get("scheme", "internet-facing").strip().lower()
        config, balancer = self.provider.config, self.find()
        subnets = config.get("loadBalancerSubnetIds") or config["subnetIds"]
        security_groups = self.restrict(balancer, wanted, scheme, subnets[0])
        unsupported = [ANNOTATION_PREFIX + key for key in options.keys() - {"scheme", "internal"}]
        if wanted["loadBalancerIP"]:
            unsupported.append("loadBalancerIP")
        if len({port["port"] for port in wanted["ports"]}) < len(wanted["ports"]):
            unsupported.append("TCP and UDP on one port")
        if unsupported:
            raise Failure("Invalid", f"not supported: {', '.join(sorted(unsupported))}")
        balancer = balancer or self.elb.create_load_balancer(
            Name=self.name, Type="network", Scheme=scheme, Subnets=subnets, Tags=self.tags,
            **({"SecurityGroups": security_groups} if security_groups else {}),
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
        try:
            security_group = self.security_group()
        except ClientError as error:
            # Credentials that cannot list security groups have not created one.
            if error_code(error) == "UnauthorizedOperation":
                return
            raise
        if security_group:
            self.provider.ec2.delete_security_group(GroupId=security_group["GroupId"])


def handle(request: Json) -> Json:
    if request["apiVersion"] != API_VERSION:
        raise Failure("Invalid", f"apiVersion must be {API_VERSION}")
    provider = Provider(request["cluster"], request["config"] or {})
    match request["operation"]:
        case "createInstance":
            return {"instance": provider.create_instance(request["instance"])}
        case "listInstances":
            return provider.list_instances()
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
