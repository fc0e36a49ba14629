"""For the tests in a browser: prints how to reach a proxy whose node has a failed job, and ends with its input."""
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "cluster"))
import servers  # noqa: E402

with servers.open_site() as site:
    proxy, [node] = site.server(servers.PROXY), site.nodes(1)
    for server in (proxy, node):
        server.session().rows("CREATE USER reader")
    servers.join(proxy.proxy(), [node])
    proxy.proxy().rows("SELECT grant_reader('reader'), enqueue('mail', jsonb_build_object('order', 4711))")
    worker = node.session()
    worker.rows("SELECT queen.fail(message_id, receipt, 'no order 4711') FROM queen.dequeue('mail')")
    worker.rows("SELECT queen.worker_take(gen_random_uuid(), '{mail}')")
    print(f"host={site.directory} port={proxy.port} dbname=app user=reader", flush=True)
    sys.stdin.read()
