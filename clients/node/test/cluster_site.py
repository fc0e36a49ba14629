"""Servers for cluster.test.js, which sends a Python expression on each line, and reads its value as JSON."""
import contextlib
import json
import sys

import servers

if "--check" in sys.argv:
    sys.exit(not servers.has_plproxy())

with servers.open_site() as site, contextlib.ExitStack() as hangs:
    nodes = site.nodes(3)
    proxy = site.server(servers.PROXY)
    for line in sys.stdin:
        print(json.dumps(eval(line), default=lambda server: server.port), flush=True)
