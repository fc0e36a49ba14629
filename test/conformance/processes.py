"""A subject's process with all of its children, and what /proc says about them."""
import contextlib
import os
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from pathlib import Path


class Process(subprocess.Popen):
    """Leads a session of its own, by which its children are found."""

    killed_at = 0.0

    def __init__(self, command: list[str], environment: dict[str, str], log: Path, **streams: int) -> None:
        self.mark = str(uuid.uuid4())
        environment = environment | {"FAMILY": self.mark}
        with log.open("ab") as out:
            super().__init__(command, env=environment, cwd=log.parent, start_new_session=True,
                             **{"stdin": subprocess.DEVNULL, "stdout": out, "stderr": out, **streams})

    def family(self) -> list[int]:
        pids = []
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(ProcessLookupError):
                if os.getsid(pid) == self.pid:
                    pids.append(pid)
        return pids

    def witnesses(self) -> list[int]:
        """They have sessions of their own, and are found by what they have inherited."""
        pids = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if (b"witness" in Path(f"/proc/{pid}/cmdline").read_bytes()
                        and self.mark.encode() in Path(f"/proc/{pid}/environ").read_bytes()):
                    pids.append(int(pid))
        return pids

    def kill(self) -> None:
        """As a container is killed."""
        if self.returncode is None:     # after that, the pid may be somebody else's
            for pid in self.witnesses():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            os.killpg(self.pid, signal.SIGKILL)
            self.killed_at = time.monotonic()
            self.wait()

    def poll(self) -> int | None:
        """Takes the children of a process that has ended with it, as its container would."""
        with contextlib.suppress(ChildProcessError):
            if self.returncode is None and os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                self.kill()
        return self.returncode

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        os.killpg(self.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self.pid, signal.SIGCONT)

    def connections(self, port: int) -> int:
        files = set()
        for pid in self.family():
            with contextlib.suppress(OSError):
                for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        files.add(os.readlink(descriptor))
        tables = [path for path in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")) if path.exists()]
        rows = [line.split() for path in tables for line in path.read_text().splitlines()[1:]]
        return len(files & {f"socket:[{row[9]}]" for row in rows if row[2].endswith(f":{port:04X}")})

    def processor_seconds(self) -> float:
        return sum(map(processor_seconds, self.family()))


def processor_seconds(pid: int) -> float:
    """Of the living threads of a process, to the nanosecond."""
    total = 0
    with contextlib.suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                total += int((thread / "schedstat").read_text().split()[0])
    return total / 1e9
