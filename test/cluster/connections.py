"""Passwords, options, and lists of hosts of which one is silent."""
import os
import socket

from servers import PROXY, Background, Server, Session, Site, check, run_test, until

PASSWORD = "it's a \\ secret"
MAPPING = "CREATE USER MAPPING FOR {} SERVER queen_cluster OPTIONS (password %s)"


def passwords(proxy: Server, p: Session, node: Server) -> None:
    n = node.session()
    n.rows("ALTER ROLE postgres PASSWORD %s; CREATE ROLE shop LOGIN PASSWORD %s", PASSWORD, PASSWORD)
    node.authenticate(n, "scram-sha-256")
    check("add_node says how to give a password", "CREATE USER MAPPING" in p.error("SELECT add_node(0, %s)", node.dsn))
    p.rows(MAPPING.format("CURRENT_USER"), PASSWORD)
    slips = [p.error("SELECT add_node(0, %s)", connection) for connection in (
        node.dsn + " port=", node.dsn + " application_name='open", node.dsn + " password=secret",
        "postgresql://postgres:secret@/app")]
    check("no slip shows a password", [(error[:5], "secret" in error) for error in slips[1:]], [("22023", False)] * 3)
    check("an empty value does not swallow it", "secret" in slips[0], False)
    check("the first node gets it from a user mapping", p.sqlstate("SELECT add_node(0, %s)", node.dsn), "00000")

    p.rows("CREATE ROLE shop LOGIN; SELECT grant_producer('shop'), grant_admin('shop'), subscribe('q', 'g')")
    shop = proxy.proxy("shop")
    check("a role without one is told so", "password" in shop.error("SELECT push('q', '1')"))
    shop.rows("SELECT push_outbox('q', '1')")
    until("the outbox's error", lambda: p.rows("SELECT FROM outbox WHERE last_error ~ 'password'"))
    p.rows(MAPPING.format("shop"), PASSWORD)
    until("the forwarder", lambda: not p.rows("SELECT FROM outbox"))
    check("a new mapping reaches the forwarder and open sessions",
          (shop.sqlstate("SELECT push('q', '2')"), p.drain("q")), ("00000", [1, 2]))

    p.rows("DROP USER MAPPING FOR postgres SERVER queen_cluster")
    until("the problem",
          lambda: shop.rows("SELECT FROM list_problems() WHERE code = 'listener_refused' AND detail ~ 'password'"))
    check("a listener that cannot log in is reported, and no password is logged", "secret" in proxy.log(), False)
    node.authenticate(n, "trust")


def options(p: Session, node: Server) -> None:
    p.rows("SELECT add_node(0, %s)", node.dsn + r" options='-c work_mem=8MB -c jit=on -c search_path=a,\\ b'")
    p.rows("""CREATE FUNCTION setting(name text) RETURNS text LANGUAGE plproxy AS $$
        CLUSTER queen_cluster.server_of('q'); RUN ON queen_cluster.node_of('q'); SELECT current_setting(name); $$""")
    check("a connection's options add to queen's, and override them",
          [p.value("SELECT setting(%s)", name)
           for name in ("work_mem", "jit", "search_path", "client_connection_check_interval")],
          ["8MB", "on", "a, b", "500ms"])
    with open(os.environ["PGSERVICEFILE"], "w") as file:
        file.write("[node]\noptions=-c work_mem=9MB\n")
    p.rows("SELECT add_node(0, %s)", node.dsn + " service=node")
    check("so do those of a service file", p.rows("SELECT setting('work_mem'), setting('jit')"), [("9MB", "off")])


def silent_hosts(site: Site, proxy: Server, p: Session, node: Server) -> None:
    def works(session: Session, query: str) -> None:
        until(query, lambda: Background(session.sqlstate, query).result() == "00000")

    def hosts(*ports: int) -> str:
        return (f"host={','.join([site.directory] * len(ports))} port={','.join(map(str, ports))} dbname=app "
                "target_session_attrs=read-write")

    standby = node.backup(standby=True)
    standby.start()
    p.rows("ALTER SERVER queen_cluster OPTIONS (SET query_timeout '3600')")
    p.rows("SELECT add_node(0, %s)", hosts(node.port, standby.port))
    works(p, "SELECT push('warm', '1')")
    n = node.session()
    old = n.column("SELECT pid, pg_terminate_backend(pid, 0) FROM pg_stat_activity WHERE application_name ~ 'listener'")
    until("the listener", lambda: n.rows(
        "SELECT FROM pg_stat_activity WHERE pid <> ALL (%s) AND query ~ 'node.ping..$'", old))
    standby.promote_after(node)
    proxy.set("queen_cluster.node_timeout", "1s")
    with node.hung():
        works(proxy.proxy(), "SELECT push('q', '3', dedup_key => '3')")
        works(p, "SELECT push('q', '4', dedup_key => '4')")
        p.rows("SELECT push_outbox('q', '5')")
        until("the outbox", lambda: not p.rows("SELECT FROM outbox"))
        # from here on, whatever tried the first host would not return
        proxy.set("queen_cluster.node_timeout", "1h")
        works(p, "CALL erase('warm', partition => 'Default')")
        check("new and open sessions, the outbox and erase get past a host that hangs", p.drain("q"), [3, 4, 5])
        p.sqlstate("SELECT setting('unknown')")
        check("so does a user's PL/Proxy function, also after an error has closed its connection",
              Background(p.value, "SELECT setting('port')").result(), str(standby.port))
        check("the map sends clients to the new host first",
              p.value("SELECT options ->> 'port' FROM bucket_map()"), f"{standby.port},{node.port}")

    p.rows("CREATE DATABASE alone")
    alone = proxy.proxy(database="alone")
    alone.rows("CREATE EXTENSION queen_cluster CASCADE")
    with socket.create_server(path := f"{site.directory}/.s.PGSQL.1", family=socket.AF_UNIX):
        os.chmod(path, 0o777)
        error = alone.error("SELECT add_node(0, %s)", hosts(1, 2) + " connect_timeout=2")
        check("the error has each host's reason",
              ("port 1 failed: no answer within connect_timeout" in error, "PGSQL.2" in error), (True, True))
        works(alone, f"SELECT add_node(0, '{hosts(1, standby.port)} connect_timeout=2'), push('q', '6')")
    check("a proxy without a listener finds the host by itself", p.drain("q"), [6])


def test(site: Site) -> None:
    os.environ["PGSERVICEFILE"] = site.directory + "/services"
    proxy, node = site.server(PROXY), site.server("queen.node = 0")
    p = proxy.proxy()
    passwords(proxy, p, node)
    options(p, node)
    silent_hosts(site, proxy, p, node)


run_test(test)
