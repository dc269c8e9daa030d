"""An exec provider with one machine, a real agent, and one load balancer. Its state is files in `config.dir`.

`ensureLoadBalancer` fails while the file `fail` exists. `deleteInstance` writes to `deleted` whether it came too early.
"""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

request = json.load(sys.stdin)
config = request["config"]
os.chdir(config["dir"])
instance, balancer = Path("instance"), Path("balancer")
response: dict[str, Any] = {"apiVersion": request["apiVersion"]}


def store(path: Path, value: object) -> None:
    path.with_suffix(".new").write_text(json.dumps(value))
    path.with_suffix(".new").replace(path)


match request["operation"]:
    case "createInstance":
        new = request["instance"]
        if not instance.exists():
            command = [*config["agent"], *new["agentArgs"], f"--token={new['token']}"]
            agent = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)
            store(instance, {"providerID": f"test://{agent.pid}", "cluster": request["cluster"], "name": new["name"], "pool": new["pool"]})
        response["instance"] = json.loads(instance.read_text())
    case "listInstances":
        response["instances"] = [json.loads(instance.read_text())] if instance.exists() else []
    case "deleteInstance" if instance.exists():
        has_node = request["providerID"] in balancer.read_text()
        store(Path("deleted"), "early" if has_node or time.time() - balancer.stat().st_mtime < config["delay"] else "in time")
        os.kill(int(request["providerID"].removeprefix("test://")), signal.SIGTERM)
        instance.unlink()
    case "ensureLoadBalancer" if Path("fail").exists():
        response["error"] = {"code": "Transient", "message": "throttled"}
    case "ensureLoadBalancer":
        store(balancer, request["loadBalancer"])
        response["ingress"] = [{"hostname": "lb.example.com"}]
json.dump(response, sys.stdout)
