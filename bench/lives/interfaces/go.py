"""Go, with pgx. Both sides encode and decode the same structs."""
import os
import subprocess
from functools import cache

from ..servers import TOP
from .features import FEATURES, Interface


@cache
def build() -> list[str]:
    program = f"{TOP}/build/bench-go-features"
    subprocess.run([os.environ["GO"], "-C", f"{TOP}/bench/river", "build", "-o", program, "./features"], check=True,
                   env={**os.environ, "GOFLAGS": "-buildvcs=false"})  # never with a caller's -race
    return [program]


INTERFACES = [Interface("Go", [feature.key for feature in FEATURES], build)]
