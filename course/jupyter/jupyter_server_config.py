"""The settings of `kvcore lab` that depend on where it runs."""

import os

import ipykernel
import jupyter_client
import zmq
from jupyter_server.services.kernels.kernelmanager import MappingKernelManager

c = get_config()  # noqa: F821 - Jupyter defines it

# Without encryption, any local user can read a kernel's cells and outputs from its ports.
# If one of these packages lacks it, even "auto" keeps kernels from starting.
if (
    zmq.has("curve")
    and ipykernel.version_info >= (7, 3)
    and jupyter_client.version_info >= (8, 9, 1)  # 8.9.0 cannot restart an encrypted kernel
    and hasattr(MappingKernelManager, "transport_encryption")
):
    c.MappingKernelManager.transport_encryption = "auto"

# Each lesson has its own kernel, which outlives its tab. A kernel's servers exit with it.
if "JUPYTERHUB_SERVICE_URL" in os.environ:
    c.MappingKernelManager.cull_idle_timeout = 3600
    c.MappingKernelManager.cull_connected = True
