#!/usr/bin/env python3
"""Draws all CPU cases of a file from `commands.py --csv` as one SVG chart.

Usage: commands_chart.py RESULTS.csv CHART.svg
"""

import argparse
import math
import statistics
from pathlib import Path

from commands_report import LOSS_ABOVE, WIN_BELOW, Report
from compare_report import text

# The chart has its own background, so it is readable on light and dark pages. The colours also differ for
# readers who cannot tell red from green.
BACKGROUND, INK, GRID = "#ffffff", "#1f2328", "#d8dee4"
WIN, LEVEL, LOSS = "#1c6fd1", "#8c959f", "#d9480f"
WIDTH, MARGIN = 860, 16
LEFT, RIGHT, TOP, BOTTOM = 56, WIDTH - MARGIN, 88, 348
LINE_HEIGHT, NAME_COLUMNS = 17, 3
BOLD, END = 'font-weight="bold"', 'text-anchor="end"'


def colour(ratio: float) -> str:
    return WIN if ratio < WIN_BELOW else LOSS if ratio > LOSS_ABOVE else LEVEL


def box(x: float, y: float, width: float, height: float, fill: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{fill}"/>'


def heading(ratios: list[float], peers: list[str]) -> list[str]:
    mean, colours = statistics.geometric_mean(ratios), list(map(colour, ratios))
    peer = peers[0] if len(peers) == 1 else f"the better of {' and '.join(peers)}"
    parts = [
        text(MARGIN, 26, f"CPU time per request, relative to {peer}", f'{BOLD} font-size="16"'),
        text(MARGIN, 46, f"One bar for each of {len(ratios)} cases; less is better. The geometric mean is {mean:.2f}."),
    ]
    legend = {WIN: f"below {WIN_BELOW}", LEVEL: f"from {WIN_BELOW} to {LOSS_ABOVE}", LOSS: f"above {LOSS_ABOVE}"}
    for index, (fill, label) in enumerate(legend.items()):
        x = MARGIN + index * 150
        parts += [box(x, 58, 11, 11, fill), text(x + 16, 68, f"{colours.count(fill)} {label}")]
    return parts


def plot(ratios: list[float]) -> list[str]:
    """Bars that start at 1, on a logarithmic scale with a grid line at each power of two."""
    low, high = math.floor(math.log2(min(*ratios, 0.5))), math.ceil(math.log2(max(*ratios, 2)))

    def y_of(ratio: float) -> float:
        return BOTTOM - (math.log2(ratio) - low) / (high - low) * (BOTTOM - TOP)

    parts, step = [], (RIGHT - LEFT) / len(ratios)
    for power in range(low, high + 1):
        y, label = y_of(2**power), str(2**power) if power >= 0 else f"1/{2**-power}"
        parts += [box(LEFT, y - 0.5, RIGHT - LEFT, 1, GRID), text(LEFT - 8, y + 4, label, END)]
    for index, ratio in enumerate(ratios):
        top, bottom = sorted((y_of(1), y_of(ratio)))
        parts.append(box(LEFT + index * step, top, step * 0.8, bottom - top, colour(ratio)))
    return [*parts, box(LEFT, y_of(1) - 0.5, RIGHT - LEFT, 1, INK)]


def loss_list(ratios: dict[str, float]) -> tuple[list[str], int]:
    """Names the losing cases in columns, the worst first. Also returns the chart's height."""
    losses = sorted((it for it in ratios if colour(ratios[it]) == LOSS), key=lambda it: -ratios[it])
    if not losses:
        return [], BOTTOM + MARGIN
    top, rows = BOTTOM + 32, math.ceil(len(losses) / NAME_COLUMNS)
    parts = [text(MARGIN, top, f"Cases above {LOSS_ABOVE}", BOLD)]
    for index, name in enumerate(losses):
        x, y = MARGIN + index // rows * (RIGHT - MARGIN) / NAME_COLUMNS, top + (index % rows + 1) * LINE_HEIGHT + 2
        parts += [text(x + 36, y, f"{ratios[name]:.2f}", f'{END} fill="{LOSS}"'), text(x + 43, y, name)]
    return parts, top + rows * LINE_HEIGHT + MARGIN


def chart(ratios: dict[str, float], peers: list[str]) -> str:
    ordered, (names, height) = sorted(ratios.values()), loss_list(ratios)
    size = f'width="{WIDTH}" height="{height}"'
    style = f'font-family="sans-serif" font-size="12" fill="{INK}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}" {style}>'
    background = f'<rect {size} rx="6" fill="{BACKGROUND}"/>'
    return "\n".join([head, background, *heading(ordered, peers), *plot(ordered), *names, "</svg>\n"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("results", type=Path)
    parser.add_argument("chart", type=Path)
    options = parser.parse_args()
    report = Report.load(options.results)
    if not report.ratios("cpu"):
        parser.error(f"{options.results} has no results of the part cpu")
    options.chart.write_text(chart(report.ratios("cpu"), report.servers[1:]), encoding="utf-8")


if __name__ == "__main__":
    main()
