"""An exec cloud provider whose machines are agents on the spare hosts. Deleting one deletes its data."""

import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any


def instances(root: Path) -> list[Any]:
    return [json.loads(record.read_text()) for record in root.glob("*/instance.json")]


def create(root: Path, request: Any) -> Any:
    new, config = request["instance"], request["config"]
    for instance in instances(root):
        if instance["name"] == new["name"]:
            return {"instance": instance}
    taken = {instance["addresses"][0]["address"] for instance in instances(root)}
    free = sorted(config["hosts"].keys() - taken)
    if not free:
        return {"error": {"code": "InsufficientCapacity", "message": "no host is free"}}
    directory = root / new["name"]
    directory.mkdir(exist_ok=True)
    command = [*config["hosts"][free[0]], config["binary"], "agent", "-v", *new["agentArgs"], "--address", free[0]]
    command += ["--data-dir", str(directory), "--eviction-hard", ""]
    environment = {**os.environ, "EUSTON_TOKEN": new["token"], "LD_PRELOAD": ""}
    with (root / f"{new['name']}.log").open("ab") as log:
        agent = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment, start_new_session=True)
    (directory / "pid").write_text(str(agent.pid))
    instance = {"providerID": new["name"], "cluster": request["cluster"], "name": new["name"], "pool": new["pool"]}
    instance["addresses"] = [{"type": "InternalIP", "address": free[0]}]
    (directory / "instance.json").write_text(json.dumps(instance))
    return {"instance": instance}


def delete(root: Path, request: Any) -> Any:
    directory = root / request["providerID"]
    with suppress(FileNotFoundError, ProcessLookupError):
        os.kill(int((directory / "pid").read_text()), signal.SIGKILL)
    shutil.rmtree(directory, ignore_errors=True)
    return {}


def main() -> None:
    request = json.load(sys.stdin)
    root = Path(request["config"]["directory"])
    root.mkdir(exist_ok=True)
    with (root / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        match request["operation"]:
            case "createInstance":
                response = create(root, request)
            case "deleteInstance":
                response = delete(root, request)
            case _:
                response = {"instances": instances(root)}
    json.dump({"apiVersion": request["apiVersion"], **response}, sys.stdout)


if __name__ == "__main__":
    main()
