"""Servers in containers can be wiped and replaced, as in lesson 14's optional section."""

import asyncio

import nbformat
import pytest

from kvcore.lab import Cluster
from kvcore.lessons import COURSE
from tests.support.notebook import run

pytestmark = [
    pytest.mark.docker,
    pytest.mark.xdist_group("containers"),
    pytest.mark.usefixtures("engine"),
]


@pytest.mark.serial  # a put fails if load triggers an election
def test_optional_section_of_the_lesson_replaces_a_container() -> None:
    notebook = nbformat.read(COURSE / "14_snapshots_and_membership.ipynb", as_version=4)
    notebook.cells = [cell for cell in notebook.cells if cell.id in ("setup", "containers")]
    notebook.cells[-1].source = notebook.cells[-1].source.replace("enabled=False", "enabled=True")
    outputs = run(notebook).cells[-1].outputs
    printed = "".join(output.get("text", output.get("evalue", "")) for output in outputs)
    assert "n1 up, n2 crashed, n3 crashed, n4 up\ntea=2 is acked at revision" in printed


def test_replaced_disk_is_empty() -> None:
    async def main() -> None:
        async with Cluster.docker(1) as cluster:
            await (await cluster.connect(server="n1")).jetstream().create_key_value(bucket="b")
            await cluster.replace_disk()
            assert cluster.servers[0].status == "crashed"
            await cluster.restart()
            assert await (await cluster.connect()).jetstream().streams_info() == []
            with pytest.raises(ValueError, match="standalone"):
                await cluster.add_server()

    asyncio.run(main())
