"""Makes values like those that applications cache. Their layouts are ours, and their text is English
from the manual, in random runs of three to eight words. Each value depends only on its number."""

import datetime
import json
import pickle
import random
import re
from collections.abc import Callable
from functools import cache
from pathlib import Path

STATUSES = ["draft", "published", "archived", "pending_review"]


@cache
def words() -> list[str]:
    pages = sorted((Path(__file__).parent.parent / "docs").glob("*/*.md"))
    return [word for page in pages for word in re.findall(r"(?<= )[A-Za-z]+[,.]?(?= )", page.read_text())]


def text(chance: random.Random, count: int) -> str:
    chosen: list[str] = []
    while len(chosen) < count:
        at = chance.randrange(len(words()))
        chosen += words()[at : at + chance.randint(3, 8)]
    return " ".join(chosen[:count])


def record(chance: random.Random) -> dict[str, object]:
    number, author = chance.randrange(10**7), chance.randrange(50_000)
    created = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC) + datetime.timedelta(seconds=chance.randrange(10**7))
    return {
        "id": number,
        "title": text(chance, 5),
        "summary": text(chance, 16),
        "status": chance.choice(STATUSES),
        "author": {"id": author, "name": text(chance, 2), "avatar_url": f"https://cdn.example/avatars/{author}.png"},
        "url": f"https://shop.example/articles/{number}",
        "tags": [text(chance, 1) for _ in range(2)],
        "view_count": chance.randrange(5000),
        "is_featured": chance.random() < 0.1,
        "created_at": created,
        "deleted_at": None,
    }


def json_row(number: int) -> bytes:
    return json.dumps(record(random.Random(number)), default=str).encode()


def pickled(number: int) -> bytes:
    """One to four records."""
    chance = random.Random(number)
    return pickle.dumps([record(chance) for _ in range(chance.randint(1, 4))])


def html(number: int) -> bytes:
    """Two to six cards."""
    chance = random.Random(number)
    card = (
        '<article class="card mb-4 shadow-sm" id="article-{id}" data-status="{status}"><div class="card-body">'
        '<h3 class="card-title"><a class="link-dark" href="{url}">{title}</a></h3><p class="card-text">{summary}</p>'
        '<footer class="d-flex justify-content-between text-muted"><img class="avatar rounded-circle" loading="lazy" '
        'src="{author[avatar_url]}" alt=""><time datetime="{created_at:%Y-%m-%d}">{created_at:%d %B %Y}</time>'
        '<span class="badge bg-secondary">{view_count} views</span></footer></div></article>\n'
    )
    return "".join(card.format(**record(chance)) for _ in range(chance.randint(2, 6))).encode()


def noise(number: int) -> bytes:
    return random.Random(number).randbytes(1000)


SHAPES: dict[str, Callable[[int], bytes]] = {"JSON": json_row, "pickle": pickled, "HTML": html, "random": noise}
