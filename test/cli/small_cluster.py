"""For the tests in a browser: prints how to reach a proxy whose first node has a failed job, and ends with its input.

The argument is the number of nodes. A line "stop" or "start" does that to the last one, and is echoed when it is done.
"""
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "cluster"))
import servers  # noqa: E402

with servers.open_site() as site:
    proxy, nodes = site.server(servers.PROXY), site.nodes(int(sys.argv[1]))
    for server in (proxy, *nodes):
        server.session().rows("CREATE USER reader")
    servers.join(proxy.proxy(), nodes)
    proxy.proxy().rows("SELECT grant_reader('reader'), create_queue('mail', 'work')")
    worker = nodes[0].session()
    worker.rows("SELECT queen.enqueue('mail', jsonb_build_object('order', 4711))")
    worker.rows("SELECT queen.fail(message_id, receipt, 'no order 4711') FROM queen.dequeue('mail')")
    worker.rows("SELECT queen.worker_take(gen_random_uuid(), '{mail}')")
    print(f"host={site.directory} port={proxy.port} dbname=app user=reader", flush=True)
    for line in sys.stdin:
        {"stop": nodes[-1].stop, "start": nodes[-1].start}[line.strip()]()
        print(line.strip(), flush=True)
