#!/usr/bin/env bash
# idle_proxy.sh: consumers that wait on a proxy; see idle_proxy.py.
set -euo pipefail
here=$(dirname "$0")
PYTHONPATH=$here/../test/cluster exec /usr/bin/python3 -B "$here/idle_proxy.py"
