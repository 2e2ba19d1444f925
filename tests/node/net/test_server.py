"""What a cluster node concludes from the data that it has loaded at startup."""

import gc

from hashslot.node.persistence.storage import get_rdb_storage
from hashslot.node.settings.config import Config
from tests.support.engines.socketless import SocketlessServer
from tests.support.harness import Harness, make_single_node_cluster


def test_snapshot_of_a_clean_shutdown_is_recognized_although_a_key_has_expired_since(tmp_path, monkeypatch):
    before = Harness(clustered=True, settings={"dir": str(tmp_path)})
    before.node.replication.open_backlog()
    before.run("SET", "k", "v", "PX", 1)
    before.run("SAVE")
    config, sources = Config(), []
    config.load("dir", [str(tmp_path)])
    server = SocketlessServer(make_single_node_cluster(), 1, config=config)
    monkeypatch.setattr(gc, "freeze", lambda: None)
    monkeypatch.setattr(server.node.replication.synchronous, "on_loading_done", lambda found, _: sources.extend(found))
    server._loader = server._create_loader()
    server._loader.start()
    server.fake_loop.run_pending()
    assert server.node.replication.offset > before.node.replication.offset
    assert sources == [get_rdb_storage(before.node.replication.offset)]
