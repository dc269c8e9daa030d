import random
from pathlib import Path

import pytest
from euston_build import dockerignore
from euston_build.project import Entry
from euston_build.system import BuildError

FILES = [Path(name) for name in ("shop/wsgi.py", "shop/dev.py", "dev.py", "tests/a.py", "static/site.css")]


def excluded(project, text, files=FILES):
    (project / ".dockerignore").write_text(text, encoding="utf-8")
    kept = dockerignore.apply(project, files, Entry("shop.wsgi", "", ".", "shop"))
    return " ".join(str(path) for path in files if path not in kept)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("dev.py", "dev.py"),
        ("\ufeff./tests/ \r\n#dev.py\r\n", "tests/a.py"),
        ("**/d?[u-w].py", "shop/dev.py dev.py"),
        ("**dev.py\n!*.py", "shop/dev.py"),
        ("tests/**\nstatic\nsho", "tests/a.py"),
        ("*\n! /shop\n/shop/dev.py", "shop/dev.py dev.py tests/a.py"),
        ("*\n!dist", ""),
    ],
)
def test_the_last_matching_rule_decides(tmp_path, text, expected):
    assert excluded(tmp_path, text) == expected


def test_an_invalid_pattern_fails_the_build(tmp_path):
    with pytest.raises(BuildError, match="dockerignore:2"):
        excluded(tmp_path, "a\ndev[.py")


def test_an_escaped_name_matches_only_itself(tmp_path):
    generator = random.Random(1)
    names = sorted({"".join(generator.choices("a*?[]\\!#.+(é", k=3)) + ".py" for _ in range(100)})
    for name in names:
        assert excluded(tmp_path, "".join("\\" + one for one in name), list(map(Path, names))) == name
