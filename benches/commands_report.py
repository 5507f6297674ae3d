"""Prints the results of commands.py, and writes and reads them as CSV."""

import csv
import statistics
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

# Between these two ratios, a single run shows no clear winner.
WIN_BELOW, LOSS_ABOVE = 0.9, 1.1


@dataclass(frozen=True)
class Result:
    part: str
    case: str
    # One for each server, CrabCache first.
    values: list[float]
    # To the better peer. Less is better.
    ratio: float


@dataclass
class Report:
    servers: list[str] = field(default_factory=list)
    results: list[Result] = field(default_factory=list)
    has_failures: bool = False
    part: str = ""

    def begin(self, part: str, unit: str, servers: list[str], remark: str) -> None:
        """Prints the heading of a part's table, unless that is the current one."""
        if part != self.part:
            self.part, self.servers = part, servers
            row(unit, [*servers, "to best", remark])

    def add(self, case: str, values: list[float], ratio: float, remark: str) -> None:
        self.results.append(Result(self.part, case, values, ratio))
        row(case, [*map(figure, values), f"{ratio:.2f}", remark])

    def add_rounds(self, case: str, samples: list[list[float]]) -> None:
        """`samples` are by server and round. Ratios are taken within each round, to the peer with the best median."""
        ours, *peers = samples
        ratios = [a / b for a, b in zip(ours, min(peers, key=statistics.median), strict=True)]
        medians = [statistics.median(it) for it in samples]
        self.add(case, medians, statistics.median(ratios), f"{min(ratios):.2f}-{max(ratios):.2f}")

    def fail(self, case: str, error: Exception) -> None:
        self.has_failures = True
        print(f"{case:<40} FAILED: {error}", flush=True)

    def ratios(self, part: str) -> dict[str, float]:
        return {it.case: it.ratio for it in self.results if it.part == part}

    def summarise(self, part: str) -> None:
        ratios = self.ratios(part)
        if not ratios:
            return
        losses = sorted((it for it in ratios if ratios[it] > LOSS_ABOVE), key=lambda it: -ratios[it])
        wins = sum(it < WIN_BELOW for it in ratios.values())
        names = "; ".join(f"{it} {ratios[it]:.1f}" for it in losses)
        print(f"\ngeometric mean of {len(ratios)} ratios: {statistics.geometric_mean(ratios.values()):.2f}")
        print(f"{wins} below {WIN_BELOW}, {len(losses)} above {LOSS_ABOVE}: {names}\n")

    def save(self, path: Path) -> None:
        with path.open("w", newline="", encoding="utf-8") as file:
            writer = csv.writer(file, lineterminator="\n")
            writer.writerow(["part", "case", *self.servers, "ratio"])
            for it in self.results:
                writer.writerow([it.part, it.case, *(f"{value:.2f}" for value in it.values), f"{it.ratio:.4g}"])

    @staticmethod
    def load(path: Path) -> "Report":
        with path.open(newline="", encoding="utf-8") as file:
            heading, *lines = csv.reader(file)
        results = [Result(part, case, list(map(float, values)), float(ratio)) for part, case, *values, ratio in lines]
        return Report(heading[2:-1], results)


def row(name: str, cells: Iterable[object]) -> None:
    print(f"{name:<40}", *(f"{it:>11}" for it in cells), flush=True)


def figure(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}" if value >= 10 else f"{value:.2f}"
