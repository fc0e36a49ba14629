"""The steps of an upgrade from the last release, as docs/guide/upgrading.md has them."""
import contextlib
import os
import shutil
import subprocess
from pathlib import Path

from fleet import Fleet
from versions import CURRENT, RELEASED, scratch_directory


def files_of(pg_config: str) -> list[Path]:
    """The two files that decide which version a server runs and creates."""
    library, share = subprocess.check_output([pg_config, "--pkglibdir", "--sharedir"], text=True).splitlines()
    return [Path(library, "queen.so"), Path(share, "extension", "queen.control")]


class Package:
    """Puts the release in the place of this checkout's version, in the private server, until `install`."""

    def __init__(self) -> None:
        programs = subprocess.check_output([f"{RELEASED.tree()}/tools/tree.sh", scratch_directory()], text=True,
                                           env=os.environ | {"QUEEN_TEMPLATES": ""})
        self.files = files_of("pg_config")
        for file, released in zip(self.files, files_of(f"{programs.strip()}/pg_config")):
            file.rename(f"{file}.new")
            shutil.copy(released, file)
        shutil.copy(released.with_name(f"queen--{RELEASED.number}.sql"), file.parent)

    def install(self) -> None:
        for file in self.files:
            os.replace(f"{file}.new", file)


def update_extension(fleet: Fleet) -> None:
    import psycopg2.errors  # not at the top, for the same reason as in Trial.connect

    def is_old() -> bool:
        return fleet.t.sql("SELECT extversion FROM pg_extension WHERE extname = 'queen'")[0][0] == RELEASED.number

    def update() -> bool:
        with contextlib.suppress(psycopg2.errors.LockNotAvailable):
            fleet.t.sql("SET LOCAL lock_timeout = '5s'; ALTER EXTENSION queen UPDATE")
        return not is_old()

    assert is_old()
    fleet.t.wait_for("the update gets its locks", update)


def deploy_current(fleet: Fleet) -> None:
    fleet.version = CURRENT
    fleet.deploy()


def check_versions(fleet: Fleet) -> None:
    """The page also asks for no problems, but this day's jobs fail on purpose."""
    fleet.t.wait_for("all workers have the extension's version", lambda: fleet.t.sql("""
        SELECT bool_and(starts_with(version, extversion)) FROM queen.pg_stat_queen_app_workers, pg_extension
        WHERE extname = 'queen' AND state <> 'gone'""")[0][0], pause=1)
