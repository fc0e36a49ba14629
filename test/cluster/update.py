"""Updates a cluster of each release, and restores its dumps. The last release is updated under load.

update.py                    takes the old libraries from tools/old_release.sh
update.py VERSION COMMAND…   begins with the installed libraries, which have that version; the command installs today's
"""
import functools
import os
import subprocess
import sys
from pathlib import Path

from servers import PROXY, Background, Server, Site, check, join, run_test, until
from traffic import Load

GRANTS = "SELECT grant_producer('shop', queue_prefix => 'shop'), grant_consumer('worker')"
RELEASES = ["1.1", "1.2", "1.3", "1.4"]
INSTALL = sys.argv[2:]
KEYS = 20
MOVE = "0" * 32
ALL_ROUTINES = "ALL ROUTINES IN SCHEMA queen_cluster, queen_proxy, queen_node"


def output_of(*command: str) -> str:
    return subprocess.check_output(command, text=True, cwd=Path(__file__).parent).strip()


def release_folder(version: str) -> Path:
    return Path(output_of("pg_config", "--pkglibdir"), "queen_releases", version)


def offer_release(version: str) -> str:
    """As in test/t/OldRelease.pm: returns the setting that chooses the release's libraries."""
    for extension in ("queen", "queen_cluster"):
        name = f"extension/{extension}--{version}.sql"
        draft = Path(output_of("pg_config", "--sharedir"), f"{name}.{os.getpid()}")
        draft.write_text((release_folder(version) / name).read_text().replace("MODULE_PATHNAME", extension))
        draft.rename(draft.with_suffix(""))
    return f"dynamic_library_path = '{release_folder(version)}/lib:$libdir'"


def new_cluster(site: Site, settings: str = "", extension: str = "queen_cluster") -> list[Server]:
    """Two nodes, of which the first is also the proxy."""
    servers = [site.server(f"queen.node = {n}\n{PROXY * (n == 0)}{settings}", extension) for n in (0, 1)]
    for server in servers:
        server.session().rows("CREATE ROLE shop LOGIN; CREATE ROLE worker LOGIN; CREATE ROLE auditor")
    p = servers[0].proxy()
    join(p, servers[:1])
    p.rows("SELECT add_node(1, %s)", servers[1].dsn + " options='-c work_mem=8MB'")
    p.rows(GRANTS)
    return servers


def catalogs(servers: list[Server]) -> set[str]:
    """Without the functions of queen_roles, whose names are random."""
    queries = [output_of("perl", "-I../t", "-MCatalog", "-e", f"print catalog_query('{extension}')")
               for extension in ("queen", "queen_cluster")]
    return {f"node {n}: {line}" for n, server in enumerate(servers) for query in queries
            for line in server.session().column(query) if not line.startswith("function: queen_roles.")}


def fill(servers: list[Server]) -> list[str]:
    """Returns a partition of each node, and then a lease."""
    p, shop = servers[0].proxy(), servers[0].proxy("shop")
    p.rows("CALL rebalance(1024)")
    keys = p.keys()
    p.rows("SELECT subscribe('shop events', 'g'), create_queue('shop jobs', 'work')")
    shop.rows("SELECT push_outbox('shop events', '1', k) FROM unnest(%s) k", keys)
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    shop.rows("SELECT schedule('shop events', k, '0', delay => '1 day', partition => k) FROM unnest(%s) k", keys)
    for server in servers:
        server.session().rows("SELECT queen.enqueue('shop jobs', '1')")
    p.rows("CREATE VIEW backlog AS SELECT node, queue, ready FROM pg_stat_queen_queues")
    return [*keys, p.value("SELECT lease FROM pop('shop events', 'g', 1, %s, lease_time => '1 h')", keys[0])]


def interrupt_move(node: Server, key: str) -> None:
    """No proxy knows the target, so none ends the move."""
    n = node.session()
    n.rows("SELECT queen_node.begin_departure(%s, 9, ARRAY[queen.bucket('q', %s)])", MOVE, key)
    n.rows("SELECT queen_node.set_state(%s, 'frozen')", MOVE)
    check("a move is sealed", n.move("SELECT queen_node.seal(%s)", MOVE), "00000")


def dump(server: Server) -> None:
    """The dump also has grants on the routines that are gone today."""
    server.session().rows(f"GRANT EXECUTE ON {ALL_ROUTINES} TO auditor")
    server.site.run("pg_dump", "-f", server.data + ".sql", server.dsn)
    server.session().rows(f"REVOKE EXECUTE ON {ALL_ROUTINES} FROM auditor")


def restore(server: Server) -> None:
    for statement in ("DROP DATABASE app WITH (FORCE)", "CREATE DATABASE app"):
        server.session(database="postgres").rows(statement)
    server.site.run("psql", "-X1", "-v", "ON_ERROR_STOP=1", "-f", server.data + ".sql", server.dsn)


def restart(server: Server) -> None:
    with open(server.data + "/postgresql.conf", "a") as file:
        file.write("dynamic_library_path = '$libdir'\n")
    server.stop()
    server.start()


def update(version: str, servers: list[Server], keys: list[str]) -> None:
    if INSTALL:
        subprocess.run(INSTALL, check=True, stdout=sys.stderr)
    restart(servers[0])
    p = servers[0].proxy()
    check(f"{version}: queen comes first", p.sqlstate("ALTER EXTENSION queen_cluster UPDATE"), "55000")
    p.rows("ALTER EXTENSION queen UPDATE")
    push = "SELECT push('shop probe', '1', %s)"
    check(f"{version}: a proxy asks for its own update",
          p.error(push, keys[0]).startswith(f'55000 extension "queen_cluster" has version {version}, but its library'))
    p.rows("CREATE VIEW kinds AS SELECT kind FROM list_queues()")
    error = p.error("ALTER EXTENSION queen_cluster UPDATE")
    check(f"{version}: the update names a view on a function that it drops",
          (error[:5], "kinds depends on function" in error, "list_queues()" in error),
          ("2BP01", True, True))
    p.rows("DROP VIEW kinds; ALTER EXTENSION queen_cluster UPDATE")

    refusal = f'extension "queen_cluster" has version {version} on node 1'
    check(f"{version}: the proxy serves its updated node", p.error(push, keys[0]), "")
    check(f"{version}: and names the other one", p.error(push, keys[1]).startswith(f"55000 {refusal}"))
    check(f"{version}: so does list_nodes",
          p.rows("SELECT state, starts_with(error, %s) FROM list_nodes()", refusal), [("up", None), ("failing", True)])
    check(f"{version}: no buckets move", p.sqlstate("CALL rebalance()"), "55000")
    restart(servers[1])
    servers[1].session().rows("ALTER EXTENSION queen UPDATE; ALTER EXTENSION queen_cluster UPDATE")
    until("the same session reaches the node", lambda: p.column("SELECT state FROM list_nodes()") == ["up"] * 2)


def update_under_load(version: str, servers: list[Server], keys: list[str]) -> None:
    load = Load(servers[:1], "q", KEYS)
    load.expected += ("55000",)
    producer, consumer = Background(load.produce, 0), Background(load.consume, 0)
    load.progress(10 * KEYS)
    update(version, servers, keys)
    load.progress(10 * KEYS)
    load.producing = False
    producer.result()
    p = servers[0].proxy()
    until("the consumer finishes", lambda: p.value("SELECT lag FROM list_groups('q')") == 0)
    load.consuming = False
    consumer.result()
    check("nothing is out of order, and there is no error that the upgrade cannot cause", load.faults, {})
    check("nothing is lost", (len(load.seen), load.sent - load.seen), (KEYS, {}))


def check_data(what: str, servers: list[Server], keys: list[str], lease: str) -> None:
    p, shop, worker = (servers[0].proxy(user) for user in ("postgres", "shop", "worker"))
    servers[1].session().rows("SELECT queen_node.end_departure(%s, false)", MOVE)
    check(f"{what}: the map", p.rows("SELECT state, buckets FROM list_nodes()"), [("up", 512)] * 2)
    check(f"{what}: timers, also of an interrupted move",
          p.column("SELECT timer_key FROM list_timers('shop events')"), sorted(keys))
    shop.rows("SELECT enqueue_outbox('shop jobs', '2')")
    until("the outbox", lambda: not p.rows("SELECT forward_outbox() FROM outbox LIMIT 1"))
    check(f"{what}: a lease", worker.value("SELECT ack(%s)", lease), 1)
    check(f"{what}: each row of the outbox arrives once", sorted(worker.drain("shop events")), [1, 2, 2])
    check(f"{what}: a role has today's functions of its rights",
          [shop.value("SELECT cancel_job('shop jobs', %s)", job)
           for job in worker.column("SELECT message_id FROM list_jobs('shop jobs')")], ["cancelled"] * 3)
    check(f"{what}: and no other queues", shop.sqlstate("SELECT push('other', '1')"), "42501")
    check(f"{what}: it may call the nodes directly",
          servers[1].session("shop").value("SELECT queen_cluster.routed('q', 1, NULL)"), "q")
    check(f"{what}: a user's view", p.sqlstate("TABLE backlog"), "00000")
    check(f"{what}: buckets move", p.error("CALL remove_node(1, 1024)"), "")
    check(f"{what}: verify", p.rows("SELECT * FROM verify()"), [])


def test_release(site: Site, version: str) -> None:
    servers = new_cluster(site, "" if INSTALL else offer_release(version),
                          f"queen VERSION '{version}'; CREATE EXTENSION queen_cluster VERSION '{version}'")
    *keys, lease = fill(servers)
    holder = servers[0].session()
    holder.rows("BEGIN; LOCK queen_proxy.forwarder_lock IN EXCLUSIVE MODE")
    servers[0].proxy("shop").rows("SELECT push_outbox('shop events', '2', k) FROM unnest(%s) k", keys)
    if version != RELEASES[-1]:
        interrupt_move(servers[1], keys[1])
    for server in servers:
        dump(server)
    (update_under_load if version == RELEASES[-1] else update)(version, servers, keys)
    check(f"{version}: catalogs and rights are those of a new cluster",
          sorted(catalogs(servers) ^ fresh_catalogs(site)), [])
    site.run("pg_dump", "-s", servers[0].dsn)
    check(f"{version}: a connection's options are added to queen's", "committed -c work_mem=8MB" in site.output)
    check(f"{version}: a dump has the right to put jobs into the outbox",
          "GRANT INSERT(job) ON TABLE queen_cluster.outbox TO shop" in site.output)
    check_data(f"{version}, updated", servers, keys, lease)
    for server in reversed(servers):
        restore(server)
    servers[0].proxy().rows(GRANTS)
    check_data(f"{version}, restored", servers, keys, lease)
    for server in servers:
        server.stop()


@functools.cache
def fresh_catalogs(site: Site) -> set[str]:
    servers = new_cluster(site)
    lines = catalogs(servers)
    for server in servers:
        server.stop()
    return lines


def test(site: Site) -> None:
    for version in sys.argv[1:2] or RELEASES:
        test_release(site, version)


if INSTALL or all(release_folder(version).exists() for version in RELEASES):
    run_test(test)
else:
    print("1..0 # SKIP not available: the releases that tools/old_release.sh builds")
