"""Turns the samples of `compare.py` into Markdown tables and an SVG chart. No I/O."""

from dataclasses import dataclass, field
from html import escape
from statistics import median

from compare_servers import OURS, OURS_BASELINE, OURS_PGO

# By a server's name without its version.
COLOURS = {OURS: "#d9480f", OURS_PGO: "#f59f00", "Valkey": "#4263eb", "Redis": "#868e96", "memcached": "#0ca678"}
LABEL_WIDTH, UNIT_WIDTH, RATIO_MAX = 250, 150, 3.0
BAR_HEIGHT, ROW_GAP = 9, 9


@dataclass
class Table:
    """Samples by row and server, one per round."""

    title: str
    # Whether less is better. Only then is there a ratio to the best peer.
    is_cost: bool = True
    rows: dict[str, dict[str, list[float]]] = field(default_factory=dict)

    def add(self, row: str, server: str, sample: float) -> None:
        self.rows.setdefault(row, {}).setdefault(server, []).append(sample)

    def servers(self) -> list[str]:
        return list(dict.fromkeys(server for row in self.rows.values() for server in row))

    def ratios(self, row: str, server: str) -> list[float]:
        """Each round's ratio to the peer with the best median; none without a peer."""
        peers = [samples for name, samples in self.rows[row].items() if not name.startswith(OURS)]
        best = min(peers, key=median, default=[])
        return [own / peer for own, peer in zip(self.rows[row][server], best, strict=bool(best))]

    def markdown(self) -> str:
        servers = self.servers()
        lines = [[self.title, *servers], ["---"] * (len(servers) + 1)]
        for name, row in self.rows.items():
            lines.append([name, *(number(median(row[it])) if it in row else "" for it in servers)])
        for build, heading in ((OURS, "to the best peer"), (OURS_PGO, "with PGO"), (OURS_BASELINE, "baseline")):
            ratios = [self.ratios(name, build) for name in self.rows if build in servers]
            if not (self.is_cost and any(ratios)):
                continue
            cells = [f"{median(it):.2f} ({min(it):.2f}-{max(it):.2f})" if it else "" for it in ratios]
            for line, cell in zip(lines, [heading, "---", *cells], strict=True):
                line.append(cell)
        return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {attributes}>{escape(content)}</text>'


def bar(x: float, y: float, width: float, server: str) -> str:
    colour = COLOURS.get(server.rstrip(" .0123456789"), "#000")
    return f'<rect x="{x:.0f}" y="{y:.0f}" width="{width:.0f}" height="{BAR_HEIGHT - 1}" fill="{colour}"/>'


def chart(tables: dict[str, Table]) -> str:
    """A bar for each server in each row, relative to the best peer. Very long bars are cut."""
    parts = [text(10, 20, "Server CPU per request, relative to the best peer (less is better)", 'font-weight="bold"')]
    servers = dict.fromkeys(server for table in tables.values() for server in table.servers())
    for index, server in enumerate(servers):
        parts += [bar(10 + index * 130, 32, 12, server), text(26 + index * 130, 40, server)]
    y = 50
    for heading, table in tables.items():
        parts.append(text(10, y + 14, heading, 'font-weight="bold"'))
        y += 22
        for name, row in table.rows.items():
            parts.append(text(LABEL_WIDTH - 8, y + len(row) * BAR_HEIGHT / 2 + 4, name, 'text-anchor="end"'))
            for server in row:
                ratio = median(table.ratios(name, server))
                width = min(ratio, RATIO_MAX) * UNIT_WIDTH
                parts.append(bar(LABEL_WIDTH, y, width, server))
                parts.append(text(LABEL_WIDTH + width + 4, y + BAR_HEIGHT - 1, f"{ratio:.2f}", 'font-size="9"'))
                y += BAR_HEIGHT
            y += ROW_GAP
    size = f'width="{LABEL_WIDTH + RATIO_MAX * UNIT_WIDTH + 40:.0f}" height="{y}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    return "\n".join([head, f'<rect {size} fill="#fff"/>', *parts, "</svg>\n"])
