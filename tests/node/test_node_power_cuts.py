"""Power cuts at every write and fsync of a node, checked against a replay of its logs.

Each seed sends mixed requests to four streams, in memory and in two durable stores that lose their
unsynced tails independently (a second file stands in for RocksDB). The run advances time and cuts
the power, or kills the process, before or after any write or fsync. After a restart, the state must
equal a replay up to the applied index, that index must not regress, and the stores must hold no
orphaned records. Pending counts are checked after every iteration.
"""

import pytest

from tests.support.group_harness import record_proposals
from tests.support.node_power_cuts import StateMachine
from tests.support.seeds import seeds


@pytest.mark.parametrize("seed", seeds(1, slow=4, soak=100))
def test_state_after_power_cut_matches_log_replay(seed, monkeypatch):
    logs = record_proposals(monkeypatch)
    machine = StateMachine(seed, logs)
    machine.run(150)
    assert machine.starts > 10
    assert machine.checked
