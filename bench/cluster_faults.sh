#!/usr/bin/env bash
# cluster_faults.sh: a cluster whose network and nodes fail; see cluster_faults.py.
set -euo pipefail
here=$(dirname "$0")
PYTHONPATH=$here/../test/cluster exec /usr/bin/python3 -B "$here/cluster_faults.py"
