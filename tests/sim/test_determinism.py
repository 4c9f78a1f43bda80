"""The same seed gives the same trace, byte for byte, whatever the process."""

import pytest

from tests.support.traced_script import SCRIPT, run_script


@pytest.mark.slow
def test_trace_depends_only_on_seed():
    one, other = (
        run_script(SCRIPT, seed=7, hash_seed="1"),
        run_script(SCRIPT, seed=7, hash_seed="2"),
    )
    assert len(one) > 50_000
    assert one == other
    assert run_script(SCRIPT, seed=8, hash_seed="1") != one
