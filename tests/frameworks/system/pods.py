"""Two copies of a Deployment's pod that share a volume."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from execute import START_SECONDS


def kubectl(*arguments: str, stdin: str = "") -> str:
    return subprocess.check_output(["kubectl", *arguments], input=stdin, text=True, timeout=START_SECONDS + 30)


@contextmanager
def copies(deployment: str, directory: str) -> Iterator[list[str]]:
    """Yields their names. They have no labels, so no Service selects them."""
    template = json.loads(kubectl("get", "deployment", deployment, "-ojson"))["spec"]["template"]
    claim, spec = f"{deployment}-compared", template["spec"]
    names = [f"{claim}-{number}" for number in range(2)]
    spec["terminationGracePeriodSeconds"] = 1
    spec.setdefault("volumes", []).append({"name": "compared", "persistentVolumeClaim": {"claimName": claim}})
    spec["containers"][0].setdefault("volumeMounts", []).append({"name": "compared", "mountPath": directory})
    spec["containers"][0].setdefault("resources", {}).setdefault("limits", {})["memory"] = "512Mi"
    storage = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "256Mi"}}}
    objects = [
        {"kind": "PersistentVolumeClaim", "metadata": {"name": claim}, "spec": storage},
        *({"kind": "Pod", "metadata": {"name": name, "annotations": template["metadata"].get("annotations")}, "spec": spec} for name in names),
    ]
    manifest = "\n".join(json.dumps({"apiVersion": "v1", **one}) for one in objects)
    kubectl("create", "--validate=false", "-f-", stdin=manifest)
    try:
        kubectl("wait", "--for=condition=Ready", f"--timeout={START_SECONDS}s", "pod", *names)
        yield names
    finally:
        kubectl("delete", "-f-", stdin=manifest)
