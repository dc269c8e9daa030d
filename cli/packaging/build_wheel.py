"""Builds the Python wheel, which has the binary and no Python code. build.sh runs it.

    build_wheel.py TREE VERSION PLATFORM_TAG DIRECTORY

The format: https://packaging.python.org/specifications/binary-distribution-format/
"""

from __future__ import annotations

import base64
import csv
import gzip
import hashlib
import io
import os
import re
import stat
import sys
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path

# 1980-01-01, the earliest time in a ZIP archive.
ZIP_EPOCH = 315532800

METADATA = """\
Metadata-Version: 2.4
Name: euston
Version: {version}
Summary: Kubernetes for WebAssembly
License-Expression: Apache-2.0
License-File: LICENSE
License-File: NOTICE
License-File: THIRD-PARTY-LICENSES
Classifier: Operating System :: POSIX :: Linux
Classifier: Programming Language :: Rust
Description-Content-Type: text/markdown

Euston runs pods of Wasm programs, and works with stock kubectl and Helm. This package installs the `euston` command.
`euston dev --example shop` starts a cluster with an example application.
"""

WHEEL = """\
Wheel-Version: 1.0
Generator: euston-packaging
Root-Is-Purelib: false
Tag: {tag}
"""


def python_version(version: str) -> str:
    """Converts a Cargo version to its normal form in PEP 440, as 1.0.0-rc.1 to 1.0.0rc1."""
    match = re.fullmatch(r"(\d+\.\d+\.\d+)(?:-(alpha|beta|rc)\.?(\d+))?", version)
    if not match:
        sys.exit(f"error: a wheel cannot have the version {version}; use X.Y.Z, optionally with -alpha.N, -beta.N or -rc.N")
    release, phase, number = match.groups()
    return release + {"alpha": "a", "beta": "b", "rc": "rc"}[phase] + str(int(number)) if phase else release


def members(tree: Path, version: str, tag: str) -> Iterator[tuple[str, bytes, int]]:
    """Yields the name, content and permissions of each file except RECORD."""
    data, info = f"euston-{version}.data", f"euston-{version}.dist-info"
    yield f"{data}/scripts/euston", (tree / "bin/euston").read_bytes(), 0o755
    doc = tree / "share/doc/euston"
    licenses = [doc / name for name in ("LICENSE", "NOTICE", "THIRD-PARTY-LICENSES.gz")]
    for path in sorted((tree / "share").rglob("*")):
        if path.is_file() and path not in licenses:
            yield f"{data}/data/{path.relative_to(tree)}", path.read_bytes(), stat.S_IMODE(path.stat().st_mode)
    for path in licenses:
        content = path.read_bytes()
        yield f"{info}/licenses/{path.stem}", gzip.decompress(content) if path.suffix == ".gz" else content, 0o644
    yield f"{info}/METADATA", METADATA.format(version=version).encode(), 0o644
    yield f"{info}/WHEEL", WHEEL.format(tag=tag).encode(), 0o644


def build(tree: Path, version: str, tag: str, directory: Path) -> None:
    modified = time.gmtime(max(int(os.environ["SOURCE_DATE_EPOCH"]), ZIP_EPOCH))[:6]
    level = int(os.environ["COMPRESSION_LEVEL"])
    record = io.StringIO()
    rows = csv.writer(record, lineterminator="\n")
    with zipfile.ZipFile(directory / f"euston-{version}-{tag}.whl", "w") as wheel:

        def add(name: str, content: bytes, permissions: int) -> None:
            entry = zipfile.ZipInfo(name, modified)
            # pip keeps the executable bit only for an entry that is marked as a regular file.
            entry.external_attr = (stat.S_IFREG | permissions) << 16
            wheel.writestr(entry, content, zipfile.ZIP_DEFLATED if level else zipfile.ZIP_STORED, level)

        for name, content, permissions in members(tree, version, tag):
            add(name, content, permissions)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            rows.writerow([name, f"sha256={digest}", len(content)])
        name = f"euston-{version}.dist-info/RECORD"
        rows.writerow([name, "", ""])
        add(name, record.getvalue().encode(), 0o644)


if __name__ == "__main__":
    if len(sys.argv) != 5:
        sys.exit(__doc__)
    build(Path(sys.argv[1]), python_version(sys.argv[2]), f"py3-none-{sys.argv[3]}", Path(sys.argv[4]))
