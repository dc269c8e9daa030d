#!/usr/bin/env python3
"""Draws docs/reference/performance.svg from ratios.tsv, whose lines have a measurement, a peer, and Euston's advantage as a ratio."""

from html import escape
from math import log10
from pathlib import Path

HERE = Path(__file__).resolve().parent
WIDTH, ROW, TOP = 960, 20, 50
# The position of the peers' names and of the ratio 1, and the width of a factor of ten.
PEERS, ORIGIN, DECADE = 345, 740, 110
TICKS = [0.1, 0.3, 1, 3, 10]


def position(ratio: float) -> int:
    return ORIGIN + round(DECADE * log10(ratio))


def text(x: int, y: int, content: str, anchor: str = "start") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{escape(content)}</text>'


def row(y: int, name: str, peer: str, ratio: str) -> str:
    end = position(float(ratio))
    colour, label = ("#0072b2", text(end + 4, y, ratio)) if end >= ORIGIN else ("#d55e00", text(end - 4, y, ratio, "end"))
    bar = f'<rect x="{min(end, ORIGIN)}" y="{y - 11}" width="{abs(end - ORIGIN)}" height="14" fill="{colour}"/>'
    return text(10, y, name) + text(PEERS, y, peer) + bar + label


def main() -> None:
    lines = [line.split("\t") for line in (HERE / "ratios.tsv").read_text().splitlines()]
    height = TOP + ROW * len(lines) + 10
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">',
        f'<rect width="{WIDTH}" height="{height}" fill="white"/>',
        text(ORIGIN - 10, 18, "← the peer is better", "end") + text(ORIGIN + 10, 18, "Euston is better →"),
        *(text(position(tick), TOP - 10, str(tick), "middle") + f'<path d="M{position(tick)} {TOP - 5}V{height}" stroke="#ddd"/>' for tick in TICKS),
        *(row(TOP + 14 + ROW * index, *line) for index, line in enumerate(lines)),
        "</svg>\n",
    ]
    (HERE.parents[2] / "docs/reference/performance.svg").write_text("\n".join(parts))


if __name__ == "__main__":
    main()
