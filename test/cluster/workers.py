"""The workers' protocol: declaring on a proxy, and working on the nodes. calls.py runs this."""
import json

from servers import Session, check


def workers(p: Session, own: Session, nodes: list[Session], keys: list[str]) -> None:
    """The role of "own" may use the queues whose names begin so. keys has a partition of each node."""
    rule = {"queue": "own.tasks", "name": "app:yearly", "cron": "@yearly"}
    declaration = json.dumps({"sources": [{"queue": "own.tasks"}, {"queue": "own.events", "group": "g"}],
                              "defaults": {"log": {"max_deliveries": 9}},
                              "cron": {"prefix": "app:", "rules": [rule]}})
    results = [own.value("SELECT worker_declare(NULL, %s)", declaration)]
    results += [node.value("SELECT queen.worker_declare(md5('')::uuid, %s, %s)", declaration, '{"on_node": true}')
                for node in nodes]
    check("a worker declares itself on the proxy and the nodes",
          [(result["done"], result["problems"]) for result in results], [(True, [])] * 4)
    check("the proxy shows it on each", p.column("SELECT node FROM pg_stat_queen_app_workers"), [0, 1, 2])
    check("one node has its cron rule",
          sum(node.value("SELECT count(*) FROM queen.list_cron_rules('own.tasks')") for node in nodes), 1)
    check("the proxy says who has chosen an option",
          own.value("SELECT source FROM list_options('own.events', 'g') WHERE name = 'max_deliveries'"), "library")
    p.rows("SELECT push('own.events', '1', k) FROM unnest(%s) k", keys)
    taken = [node.value("SELECT queen.worker_take(NULL, '{own.events}', '{g}', 9) -> 'deliveries'") for node in nodes]
    check("each node delivers its own partitions", [d["partition"] for of_node in taken for d in of_node], keys)
    check("a handler can complete them through the proxy",
          p.value("SELECT ack_all(%s::uuid[])", [of_node[0]["lease"] for of_node in taken]), 3)
    check("the proxy takes nothing for a worker", p.sqlstate("SELECT worker_take(NULL, '{own.tasks}')"), "0A000")
