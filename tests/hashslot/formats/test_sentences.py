"""An error message gets one closing mark before the advice that follows it."""

import pytest

from hashslot.formats.sentences import end_sentence


@pytest.mark.parametrize(("text", "sentence"), [("No reply", "No reply."), ("No reply.", "No reply."), ("Down?", "Down?")])
def test_sentence_ends_with_exactly_one_mark(text, sentence):
    assert end_sentence(text) == sentence
