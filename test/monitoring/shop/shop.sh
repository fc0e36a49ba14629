#!/bin/sh
# shop.sh [work]: a producer in SQL, or the program for "queen work".
if [ "${1:-}" = work ]; then
	echo "starting $QUEEN_TYPE" >&2
	IFS='"' read -r _ order _
	[ -e "$order" ] || exit 0
	echo "no tax rate" >&2
	exit 1
fi
while read -r kind order; do
	echo "SELECT queen.enqueue('shell', '\"$order\"', headers => '{\"queen_type\": \"print-$kind\"}');"
done | psql -qX -o /dev/null
