"""A LangChain vector store, with metadata filters."""

from checks import URL, ok
from langchain_core.embeddings import DeterministicFakeEmbedding
from langchain_redis import RedisConfig, RedisVectorStore
from redisvl.query.filter import Tag

config = RedisConfig(index_name="notes", redis_url=URL, metadata_schema=[{"name": "kind", "type": "tag"}])
store = RedisVectorStore(DeterministicFakeEmbedding(size=32), config=config)
store.add_texts(["green tea", "black coffee", "apple cake"], [{"kind": "drink"}, {"kind": "drink"}, {"kind": "food"}])

document, distance = store.similarity_search_with_score("black coffee", k=2)[0]
ok("a text is nearest to itself", document.page_content == "black coffee" and abs(distance) < 1e-6)
found = store.similarity_search("black coffee", k=3, filter=Tag("kind") == "food")
ok("a filter restricts the results", [each.page_content for each in found] == ["apple cake"])
ok("diverse results are found", len(store.max_marginal_relevance_search("green tea", k=2)) == 2)
