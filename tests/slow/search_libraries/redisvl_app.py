"""RedisVL: vector, filter and text queries, and the semantic router."""

import os

from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query import CountQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Num, Tag
from redisvl.utils.vectorize import CustomVectorizer

URL = os.environ["REDIS_URL"]
VECTORS = {"crab": [1.0, 0.0], "lobster": [0.9, 0.2], "eagle": [0.0, 1.0]}
FIELDS = [
    {"name": "name", "type": "tag"},
    {"name": "about", "type": "text"},
    {"name": "size", "type": "numeric"},
    {"name": "vector", "type": "vector", "attrs": {"dims": 2, "algorithm": "hnsw"}},
]

settings = {"name": "animals", "prefix": "animal", "storage_type": "json"}
index = SearchIndex.from_dict({"index": settings, "fields": FIELDS}, redis_url=URL)
index.create()
keys = index.load([{"name": k, "about": f"{k}s hunt", "size": len(k), "vector": v} for k, v in VECTORS.items()])
index = SearchIndex.from_existing("animals", redis_url=URL)
for query, expected in [
    (VectorQuery([1, 0], "vector", ["name"], Tag("name") != "crab"), ["lobster", "eagle"]),
    (VectorRangeQuery([1, 0], "vector", ["name"], distance_threshold=0.1), ["crab", "lobster"]),
    (TextQuery("eagle", "about", return_fields=["name"], stopwords=None), ["eagle"]),
]:
    assert [row["name"] for row in index.query(query)] == expected, query
assert index.query(CountQuery(Num("size") > 4)) == 2
index.delete()
assert not index.exists()
assert index.client.exists(*keys) == 0

routes = [Route(name="sea", references=["crab"]), Route(name="air", references=["eagle"])]
vectorizer = CustomVectorizer(lambda text: VECTORS.get(text, [-1.0, -1.0]))
router = SemanticRouter(name="habitats", routes=routes, vectorizer=vectorizer, redis_url=URL)
assert router("lobster").name == "sea"
assert router("stone").name is None
