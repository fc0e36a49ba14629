"""Prints the facts that the program has only on a proxy. One server is both the proxy and its node."""
import os
import runpy
from pathlib import Path
from types import SimpleNamespace

from facts import describe_output, run
from site_harness import Site

# the harness has imported another module "servers"
cluster = SimpleNamespace(**runpy.run_path(str(Path(__file__).parents[2] / "cluster/servers.py")))

with cluster.open_site() as servers:
    server = servers.server("queen.node = 0")
    cluster.join(server.proxy(), [server])
    # stays in the outbox, since no forwarder runs
    server.proxy().rows("SELECT push_outbox('orders', '1')")
    environment = {**os.environ, "PGDATABASE": "app"}
    for listing in "nodes", "moves", "outbox":
        for format in "ndjson", "csv":
            output = run(environment, f"status --{listing} --fail-on never --format {format}")
            describe_output(f"queen status --{listing}", output)
    describe_output("queen workers", run(environment, "workers --format csv"))
    with Site(SimpleNamespace(environment=environment)) as site:
        print("GET /cluster: answers", site.visitor().get("/cluster").status)
