"""Host names, lists of addresses and TLS, in a network namespace of the test's own."""
import os
import socket

from network import become_router
from servers import PROXY, Background, Site, check, run_test, until


def test(site: Site) -> None:
    def add(connection: str) -> None:
        until(connection, lambda: Background(
            p.sqlstate, "SELECT add_node(0, %s)", connection + " dbname=app connect_timeout=2").result() == "00000")

    # glibc opens this file before it asks the DNS, and nobody ever writes to it
    os.environ["HOSTALIASES"] = site.directory + "/aliases"
    os.mkfifo(os.environ["HOSTALIASES"])
    os.environ["HOME"] = site.directory
    for name in ("trusted", "other"):
        site.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes",
                 "-subj", "/CN=localhost", "-keyout", name + ".pem", "-out", name + ".crt")
    node = site.server("queen.node = 0\nlisten_addresses = '127.0.0.1'\nssl = on\n"
                       "ssl_cert_file = '../trusted.crt'\nssl_key_file = '../trusted.pem'")
    proxy = site.server(PROXY)
    p = proxy.proxy()
    tls = f"sslmode=verify-full sslrootcert={site.directory}/trusted.crt"

    check("a name service that hangs is named in the error", 'could not translate host name "hanging"' in Background(
        p.error, "SELECT add_node(0, 'host=hanging dbname=app connect_timeout=2')").result())
    add(f"host=hanging,localhost {tls}")
    check("the next host is tried, and its name is verified", p.sqlstate("SELECT push('q', '1')"), "00000")

    with socket.create_server(("127.0.0.2", node.port)):
        add(f"host=localhost,localhost hostaddr=127.0.0.2,127.0.0.1 {tls}")
        until("the listener", lambda: node.session().rows("SELECT FROM pg_stat_activity WHERE query ~ 'ping..$'"))
        check("a silent address in hostaddr is passed",
              Background(proxy.proxy().sqlstate, "SELECT push('q', '2')").result(), "00000")

    add(f"host=localhost {tls}")
    p.rows("INSERT INTO queen_proxy.nodes VALUES (1, 'host=hanging dbname=app'); SELECT queen_proxy.update_server()")
    proxy.set("queen_cluster.node_timeout", "2s")
    until("one node's lookup holds up no other", lambda: "node 1 is away" in proxy.log() and p.rows(
        "SELECT state, error ~ 'translate' FROM list_nodes()") == [("up", None), ("away", True)])
    p.rows("CALL remove_node(1, force => true)")

    node.stop()
    until("the outage", lambda: "node 0 is away" in proxy.log())
    with open(node.data + "/postgresql.conf", "a") as file:
        file.write("ssl_cert_file = '../other.crt'\nssl_key_file = '../other.pem'\n")
    node.start()
    until("the log has the new reason", lambda: "certificate" in proxy.log())
    p.rows("SELECT FROM pg_stat_queen_queues")
    said = [p.connection.notices[-1], p.error("SELECT push('q', '3')"), p.value("SELECT error FROM list_nodes()"),
            p.value("SELECT detail FROM list_problems() WHERE code = 'node_away'")]
    check("warnings, errors and lists name an untrusted certificate", [s for s in said if "certificate" not in s], [])


if become_router():
    run_test(test)
else:
    print("1..0 # SKIP not available: network namespaces")
