"""LangChain: the vector store, the semantic cache and the chat history."""

import os

from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_core.outputs import Generation
from langchain_redis import (
    RedisChatMessageHistory,
    RedisSemanticCache,
    RedisVectorStore,
)
from redisvl.query.filter import Tag

URL = os.environ["REDIS_URL"]
embeddings = DeterministicFakeEmbedding(size=32)

schema = [{"name": "home", "type": "tag"}]
store = RedisVectorStore(embeddings, index_name="notes", redis_url=URL, metadata_schema=schema)
store.add_texts(["crab", "lobster", "eagle"], [{"home": "sea"}, {"home": "sea"}, {"home": "air"}])
assert [it.page_content for it in store.similarity_search("lobster", k=1)] == ["lobster"]
assert [it.page_content for it in store.similarity_search("crab", filter=Tag("home") == "air")] == ["eagle"]

cache = RedisSemanticCache(embeddings, redis_url=URL)
cache.update("capital of France", "model", [Generation(text="Paris")])
assert [it.text for it in cache.lookup("capital of France", "model")] == ["Paris"]
assert cache.lookup("capital of Peru", "model") is None

history = RedisChatMessageHistory("chat-1", redis_url=URL)
history.add_user_message("Hello")
history.add_ai_message("Good morning")
assert [it.content for it in history.messages] == ["Hello", "Good morning"]
history.clear()
assert history.messages == []
