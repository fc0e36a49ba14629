#!/usr/bin/env bash
# failing_type.sh: the seconds from when one job type of five begins to fail until the overview and an alert name it, and from its repair until they stop.
#
# The applications are those of test/monitoring/failing_type.py, side by side, with default settings and about one job of each type a second. Prometheus
# scrapes every 15 seconds. The bar is 60 seconds for the overview. Run it by "make bench"; BENCHES=failing_type, SETTLE (60 seconds of healthy traffic).
. "$(dirname "$0")/common.sh"

"$(dirname "$0")/../tools/need.sh" test python celery gem npm lint >&2
head_row worker "overview, s" "alert, s" "repaired: overview, s" "repaired: alert, s"
"$(dirname "$0")/../test/monitoring/failing_time.py" "${SETTLE:-60}"
