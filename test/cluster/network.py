"""Servers in network namespaces of their own, around a router that can drop their packets.

The router is the test's process, in a new namespace too, so the machine's own network is never touched. Unix sockets
still reach each server.
"""
import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from subprocess import PIPE

from servers import Server

UNSHARE = ["unshare", "--net"] + (["--map-current-user", "--keep-caps"] if os.getuid() != 0 else [])
ROUTER = """ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward
nft 'add table router; add chain router faults { type filter hook forward priority 0; }'"""


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def become_router() -> bool:
    """Starts this program again in a new namespace. False if the system does not allow that."""
    if "QUEEN_IS_ROUTER" in os.environ:
        shell(ROUTER)
        return True
    os.environ.update(PATH=os.environ["PATH"] + ":/usr/sbin:/sbin", QUEEN_IS_ROUTER="1")
    if subprocess.run([*UNSHARE, "sh", "-ec", ROUTER + "; ip link add type veth"], capture_output=True).returncode:
        return False
    os.execvp("unshare", [*UNSHARE, sys.executable, "-B", *sys.argv])


def address(server: Server) -> str:
    return f"10.0.{server.port - 5432}.2"


def connection(server: Server) -> str:
    return f"host={address(server)} port={server.port} dbname=app"


holders: list[subprocess.Popen[bytes]] = []     # each keeps a namespace until this process ends


def attach(server: Server) -> Server:
    """Starts the server again, in a namespace of its own."""
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; cat"], stdin=PIPE, stdout=PIPE)
    holders.append(holder)
    assert holder.stdout is not None and holder.stdout.readline()
    link, gateway = f"to{server.port}", address(server)[:-1] + "1"
    shell(f"""ip link add {link} type veth peer name eth0 netns {holder.pid}
        ip address add {gateway}/24 dev {link}; ip link set {link} up
        nsenter -n -t {holder.pid} sh -ec 'ip link set lo up; ip link set eth0 up
            ip address add {address(server)}/24 dev eth0; ip route add default via {gateway}'""")
    with open(server.data + "/pg_hba.conf", "a") as file:
        file.write("host all,replication all 10.0.0.0/16 trust\n")
    with open(server.data + "/postgresql.conf", "a") as file:
        file.write(f"listen_addresses = '{address(server)}'\n")
    server.stop()
    server.namespace = holder.pid
    server.start()
    return server


@contextlib.contextmanager
def dropping(sources: list[Server], targets: list[Server], percent: int = 100, one_way: bool = False) -> Iterator[None]:
    """Drops packets between two groups of servers, without a word to the sender."""
    a, b = ("{ " + ", ".join(map(address, servers)) + " }" for servers in (sources, targets))
    rules = [f"add rule router faults ip saddr {source} ip daddr {target} numgen random mod 100 <= {percent - 1} drop"
             for source, target in ([(a, b)] if one_way else [(a, b), (b, a)])]
    shell(f"nft '{'; '.join(rules)}'")
    try:
        yield
    finally:
        shell("nft flush chain router faults")
