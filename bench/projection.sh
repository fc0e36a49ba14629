#!/usr/bin/env bash
# projection.sh: what a projection costs after one large UPDATE, against the same work in a row trigger. On stock settings.
#
#   ROUNDS=7 updates of ROWS=10000 orders of 1,000 customers. The time is the whole server's processor time, until no event is left.
#
# One projection is that of docs/guide/projection.md. The other has a handler of single events, with the trigger's statements.
# shellcheck disable=SC2154 # common.sh sets them
. "$(dirname "$0")/common.sh"

rows=${ROWS:-10000}
use_stock_server

orders='CREATE TABLE orders (id int PRIMARY KEY, customer text NOT NULL, amount int)'
copies='CREATE TABLE order_copy (id bigint PRIMARY KEY, customer text, amount numeric); CREATE TABLE totals (customer text PRIMARY KEY, total numeric)'
work="DELETE FROM order_copy WHERE id = key RETURNING * INTO o;
	UPDATE totals SET total = total - coalesce(o.amount, 0) WHERE customer = o.customer;
	IF event ->> 'op' <> 'd' THEN
		INSERT INTO order_copy SELECT * FROM jsonb_populate_record(NULL::order_copy, event -> 'after') RETURNING * INTO o;
		INSERT INTO totals VALUES (o.customer, coalesce(o.amount, 0)) ON CONFLICT (customer) DO UPDATE SET total = totals.total + excluded.total;
	END IF"
variables="o order_copy; key bigint := coalesce(event #>> '{after,id}', event #>> '{before,id}')"

use_database trigger
execute "$orders" "$copies" "CREATE FUNCTION project() RETURNS trigger LANGUAGE plpgsql AS \$\$
	DECLARE event jsonb := jsonb_build_object('op', 'u', 'after', to_jsonb(NEW)); $variables; BEGIN $work; RETURN NULL; END \$\$" \
	"CREATE TRIGGER project AFTER INSERT OR UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION project()"
use_database single
execute "$orders" "$copies" "CREATE FUNCTION project(event jsonb) RETURNS void LANGUAGE plpgsql AS \$\$ DECLARE $variables; BEGIN $work; END \$\$" \
	"SELECT queen.declare_capture('orders', 'order_changes')" "SELECT queen.declare_handler('order_changes', 'project(jsonb)', 'totals')"
use_database guide
execute "$orders"
awk '/^```/ { if (block ~ /declare_handler/) { printf "%s", block; exit } is_sql = $0 == "```sql"; block = ""; next } is_sql { block = block $0 "\n" }' \
	"$top/docs/guide/projection.md" | psql -qX -v ON_ERROR_STOP=1 >/dev/null

has_caught_up="SELECT (SELECT problem IS NULL FROM queen.list_captures()) AND sum(lag) = 0 FROM queen.list_groups('order_changes')"

# A session that ends during the look would not be counted.
settled_ns() { sleep 0.2 && server_ns; }

# change SQL: prints the microseconds for a row. It waits in the client, since a sleep in the server would keep dead rows from being pruned.
change() {
	local before after deadline=$((SECONDS + 600))
	before=$(settled_ns)
	execute "$1"
	until [ "$PGDATABASE" = trigger ] || { sleep 1 && [ "$(answer "$has_caught_up")" = t ]; }; do
		((SECONDS < deadline)) || die "the handler of $PGDATABASE has not caught up"
	done
	after=$(settled_ns)
	[ "$(answer 'SELECT (SELECT sum(total) FROM totals) = sum(amount) FROM orders')" = t ] || die "the totals of $PGDATABASE are wrong"
	quotient $((after - before)) $((rows * 1000)) 1
}

for PGDATABASE in trigger single guide; do
	change "INSERT INTO orders SELECT n, 'c' || n % 1000, n % 100 FROM generate_series(1, $rows) n" >/dev/null
	# No side must pay for another's vacuum. DDL also gives the handlers a new session, as the trigger has, without the INSERT's plans.
	execute "ALTER TABLE "{orders,order_copy,totals}" SET (autovacuum_enabled = off)"
done
for ((i = 0; i < ${ROUNDS:-7}; i++)); do
	for PGDATABASE in trigger single guide; do
		execute 'VACUUM orders, order_copy, totals'
		cost=$(change 'UPDATE orders SET amount = amount + 1')
		note "$PGDATABASE" "$cost"
	done
done

head_row "µs for each of $rows updated rows" trigger projection "its speed" range bar
row "a handler of single events" "$(compared trigger single)" "$(at_least 0.4)"
row "the guide's projection" "$(compared trigger guide)" "$(at_least 0.9)"
