#!/usr/bin/env bash
# idle_partitions.sh: what a cron rule for each minute costs beside PARTITIONS (210000) idle partitions, on stock settings and with sleep turned off.
#
# Each side gets a restart, three minutes to settle, and MINUTES (5) in which the whole server's processor time is read.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

partitions=${PARTITIONS:-210000} minutes=${MINUTES:-5}
use_stock_server
execute 'CREATE EXTENSION queen' "SELECT queen.subscribe('orders', 'g'), queen.create_queue('mail', 'work')" "DO \$\$ BEGIN
	FOR n IN 1 .. $partitions / 1000 LOOP
		PERFORM queen.push('orders', '1', n || '-' || i) FROM generate_series(1, 1000) i;
		COMMIT;
		PERFORM queen.pop('orders', 'g', 1000, max_partitions => 1000, auto_ack => true);
		COMMIT;
	END LOOP; END \$\$" 'VACUUM ANALYZE' "SELECT queen.declare_cron('mail', 'tick', '* * * * *', '1')"

# cost SLEEP_AFTER: milliseconds a minute
cost() {
	local before
	execute "ALTER SYSTEM SET queen.sleep_after = $1"
	restart_server
	sleep 180
	before=$(server_ns)
	sleep $((60 * minutes))
	quotient $(($(server_ns) - before)) "${minutes}e6" 0
}

stock=$(cost DEFAULT) awake=$(cost -1)
(($(answer 'SELECT count(*) FROM queen.messages') >= 2 * minutes)) || die "the rule has not fired"
head_row 'processor time a minute' 'stock settings' 'never sleeping' ratio bar
row "$partitions partitions" "$stock ms" "$awake ms" "$(quotient "$stock" "$awake" 2)" '≤ 2'
