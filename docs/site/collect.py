"""Copies the manual, and the files that it links to, into a source directory for mdBook. docs/README.md gives the order of the pages."""

import os
import re
import shutil
import sys
from pathlib import Path

INDEX = Path("docs/README.md")
LINK = re.compile(r"\]\(([\w./-]+)(?:#[\w-]*)?\)")


def links(page: Path, text: str) -> list[Path]:
    paths = (Path(os.path.normpath(page.parent / target)) for target in LINK.findall(text))
    return [path for path in paths if path.is_file()]


def entry(page: Path) -> str:
    title = page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")
    return f"[{title}]({page})"


def main(source: Path) -> None:
    files = [Path("README.md"), INDEX]
    summary = ["# Summary\n", *map(entry, files)]

    def add(paths: list[Path]) -> None:
        for path in paths:
            if path not in files:
                files.append(path)
                if path.suffix == ".md":
                    summary.append(f"- {entry(path)}")

    for section in INDEX.read_text(encoding="utf-8").split("\n## ")[1:]:
        summary.append(f"\n# {section.splitlines()[0]}\n")
        add(links(INDEX, section))
    summary.append("\n# Project\n")
    # The list grows with each page's links.
    for path in files:
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        if path.suffix != ".md":
            shutil.copy(path, source / path)
            continue
        text = path.read_text(encoding="utf-8")
        add(links(path, text))
        # mdBook renames these pages, but not the links to them.
        (source / path).write_text(LINK.sub(lambda link: link[0].replace("README.md", "index.md"), text), encoding="utf-8")
    (source / "SUMMARY.md").write_text("\n".join(summary) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
