"""LangGraph: a graph that resumes from its checkpoints, and a store of memories."""

import operator
import os
from typing import Annotated, TypedDict

from langchain_core.embeddings import DeterministicFakeEmbedding
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore

URL = os.environ["REDIS_URL"]


class State(TypedDict):
    total: Annotated[int, operator.add]


with RedisSaver.from_conn_string(URL) as saver:
    saver.setup()
    builder = StateGraph(State).add_node("count", lambda _: {"total": 1}).add_edge(START, "count")
    graph = builder.compile(checkpointer=saver)
    thread = {"configurable": {"thread_id": "chat-1"}}
    assert graph.invoke({"total": 10}, thread) == {"total": 11}
    assert graph.invoke({"total": 10}, thread) == {"total": 22}
    assert [state.values["total"] for state in graph.get_state_history(thread)] == [22, 21, 11, 11, 10, 0]
    saver.delete_thread("chat-1")
    assert not list(graph.get_state_history(thread))

index = {"dims": 16, "embed": DeterministicFakeEmbedding(size=16), "fields": ["text"]}
with RedisStore.from_conn_string(URL, index=index) as store:
    store.setup()
    ada, bob = ("users", "ada-1"), ("users", "bob-2")
    store.put(ada, "food", {"text": "likes pizza"})
    store.put(ada, "home", {"text": "lives in London"})
    store.put(bob, "food", {"text": "likes rice"})
    assert store.get(bob, "food").value == {"text": "likes rice"}
    assert [item.key for item in store.search(ada, query="lives in London", limit=1)] == ["home"]
    store.delete(ada, "home")
    assert [item.key for item in store.search(ada)] == ["food"]
    assert store.list_namespaces() == [ada, bob]
