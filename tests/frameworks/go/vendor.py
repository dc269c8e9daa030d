"""vendor.py SOURCES MODULE: makes a module whose vendor folder has the Go libraries below SOURCES, a GOPATH's src."""

import os
import re
import shutil
import sys
from pathlib import Path


def module_of(directory: Path, sources: Path) -> tuple[str, Path]:
    """Returns the module's path and its directory."""
    parts = directory.relative_to(sources).parts
    for length in range(len(parts), 0, -1):
        manifest = sources.joinpath(*parts[:length], "go.mod")
        if manifest.is_file() and (found := re.search(r'^module "?([^\s"]+)', manifest.read_text(), re.MULTILINE)):
            return found[1], manifest.parent
    return "/".join(parts[:3]), sources.joinpath(*parts[:3])


def main(sources: Path, target: Path) -> None:
    modules: dict[str, set[str]] = {}
    for name, children, files in os.walk(sources):
        children[:] = [child for child in children if child != "testdata" and child[0] not in "._"]
        if not any(file.endswith(".go") for file in files):
            continue
        module, top = module_of(Path(name), sources)
        package = str(module / Path(name).relative_to(top))
        modules.setdefault(module, set()).add(package)
        (target / "vendor" / package).mkdir(parents=True, exist_ok=True)
        for file in files:
            if file != "go.mod" and not file.endswith("_test.go") and Path(name, file).exists():
                shutil.copy(Path(name, file), target / "vendor" / package)
    manifest, index = "module services\n\ngo 1.26\n\n", ""
    for module, packages in sorted(modules.items()):
        major = re.search(r"[./](v\d+)$", module)
        version = f"{major[1] if major else 'v0'}.0.0"
        manifest += f"require {module} {version}\n"
        index += f"# {module} {version}\n## explicit; go 1.26\n" + "".join(f"{package}\n" for package in sorted(packages))
    (target / "go.mod").write_text(manifest)
    (target / "vendor/modules.txt").write_text(index)


main(Path(sys.argv[1]), Path(sys.argv[2]))
