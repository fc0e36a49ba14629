"""Dismissing and restoring through a proxy, where each node has its own problem of a queue."""
from servers import PROXY, Site, check, join, run_test

LISTED = """SELECT dismissed FROM stat_problems('mail', options => '{"with_dismissed": true}') WHERE queue = 'mail'"""
DISMISS = "SELECT dismiss_problem('mail', 'new_dead_letters', options => jsonb_build_object(%s, %s))"


def test(site: Site) -> None:
    servers, proxy = site.nodes(2), site.server(PROXY)
    p = proxy.proxy()
    join(p, servers)
    nodes = [server.session() for server in servers]
    p.rows("SELECT create_queue('mail', 'work')")

    def bury(node: int) -> None:
        nodes[node].rows("SELECT queen.enqueue('mail', '1')")
        nodes[node].rows("SELECT queen.fail(message_id, receipt) FROM queen.dequeue('mail')")
        nodes[node].rows("SELECT queen.collect()")

    for node in (0, 1, 1, 1):
        bury(node)
    seen = p.value("SELECT string_agg(as_seen, ' ') FROM stat_problems('mail')")
    bury(0)
    check("a node's new cause is not dismissed", p.value(DISMISS, "as_seen", seen), 1)
    check("the dismissed problem comes last", p.column(LISTED), [False, True])
    check("it is listed alone",
          p.rows("""SELECT code, total FROM stat_problems(options => '{"only_dismissed": true}')"""),
          [("new_dead_letters", 1)])
    check("and left out otherwise", p.value("SELECT count(*) FROM list_problems('mail') WHERE queue = 'mail'"), 1)
    check("it is restored", (p.value(DISMISS, "restore", True), p.column(LISTED)), (1, [False, False]))


run_test(test)
