#!/usr/bin/env bash
# cluster.sh: nodes and a proxy beside the server of "make bench"; see cluster.py. REPS, SECONDS_EACH as in common.sh.
set -euo pipefail
here=$(dirname "$0")
PYTHONPATH=$here/../test/cluster exec /usr/bin/python3 -B "$here/cluster.py"
