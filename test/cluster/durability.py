"""No server acts on a commit that a crash or a failover of another one could undo."""
from servers import PROXY, Site, check, join, run_test, until

LAZY = "synchronous_commit = {}\nwal_writer_delay = 10s\nwal_writer_flush_after = 1GB\n"


def test(site: Site) -> None:
    def arrived() -> list[int]:
        return n.column("SELECT message FROM queen.peek('q')")

    node, proxy = site.server("queen.node = 0\n" + LAZY.format("off")), site.server(PROXY + LAZY.format("off"))
    n, p = node.session(), proxy.proxy()
    join(p, [node])
    p.rows("SELECT create_queue('q'); CREATE TABLE orders (id integer); CHECKPOINT")
    for number in (1, 2):
        p.rows("INSERT INTO orders VALUES (%s) RETURNING push_outbox('q', to_jsonb(id))", number)
        until("the message", lambda: number in arrived())
    proxy.stop()
    proxy.start()
    p = proxy.proxy()
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("after a crash, each message has its row", (p.column("TABLE orders"), arrived()), ([1, 2], [1, 2]))

    standby = proxy.backup(standby=True)
    p.rows("SET synchronous_commit = off")
    proxy.set("synchronous_commit", "on")
    proxy.set("synchronous_standby_names", "ANY 1 (*)")
    p.rows("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'queen_cluster forwarder'")
    p.rows("SELECT push_outbox('q', '3')")
    until("the reason", lambda: p.rows(
        "SELECT FROM list_problems() WHERE code = 'outbox_failing' AND detail ~ 'synchronous standby'"))
    check("a message waits for the proxy's synchronous standby", arrived(), [1, 2])
    standby.start()
    until("the message", lambda: 3 in arrived())

    waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ~ 'accept_outbox'"
    node.stop()
    with open(node.data + "/postgresql.conf", "a") as file:
        file.write("synchronous_standby_names = 'gone'\n")
    node.start()
    n = node.session()
    p.rows("SELECT push_outbox('q', '4')")
    until("the node's commit waits", lambda: n.rows("SELECT " + waiting))
    first = n.value("SELECT pid, pg_terminate_backend(pid) " + waiting)
    until("so does its repetition", lambda: n.rows(f"SELECT {waiting} AND pid <> %s", first))
    check("a row stays until the node's synchronous standby has it", p.column("SELECT message FROM outbox"), [4])
    proxy.set("queen_cluster.node_timeout", "2s")
    until("the reason", lambda: p.rows("SELECT FROM count_outbox() WHERE last_error ~ 'node 0.*synchronous standby'"))
    node.set("synchronous_standby_names", "")
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("each message has arrived once", arrived(), [1, 2, 3, 4])

    standby.stop()
    p.rows("SELECT push_outbox('q', '5')")
    node.set("synchronous_commit", "local")
    node.set("synchronous_standby_names", "gone")
    proxy.set("synchronous_commit", "local")
    until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
    check("synchronous_commit = local gets past absent standbys", arrived(), [1, 2, 3, 4, 5])


run_test(test)
