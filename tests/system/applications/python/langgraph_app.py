"""A LangGraph graph with the Redis checkpointer, which finds its checkpoints with FT.SEARCH."""

import operator
from typing import Annotated, TypedDict

from checks import URL, ok
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph


class State(TypedDict):
    steps: Annotated[list[str], operator.add]


builder = StateGraph(State)
builder.add_node("work", lambda state: {"steps": [f"step {len(state['steps'])}"]})
builder.add_edge(START, "work")

with RedisSaver.from_conn_string(URL) as saver:
    saver.setup()
    graph, thread = builder.compile(checkpointer=saver), {"configurable": {"thread_id": "user-1"}}
    graph.invoke({"steps": []}, thread)
    ok("a thread continues from its checkpoint", graph.invoke({"steps": []}, thread)["steps"] == ["step 0", "step 1"])
    ok(
        "another thread starts with an empty state",
        graph.invoke({"steps": []}, {"configurable": {"thread_id": "2"}})["steps"] == ["step 0"],
    )
    ok("the history has every checkpoint", len(list(graph.get_state_history(thread))) == 6)
    saver.delete_thread("user-1")
    ok("a deleted thread has no history", not list(graph.get_state_history(thread)))
