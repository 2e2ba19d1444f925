"""Progress is visible in a log as well as on a terminal."""

from hashslot.sweeps.progress import show_stages


def test_each_stage_is_printed_once_without_a_terminal(capsys):
    with show_stages() as show:
        for stage in ("writing keys: 2,000", "writing keys: 4,000", "add-shard 1"):
            show(0, 2, stage)
    assert capsys.readouterr().err == "Run 1 of 2: writing keys ...\nRun 1 of 2: add-shard 1 ...\n"
