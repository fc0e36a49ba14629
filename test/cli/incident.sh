#!/bin/bash
# Creates the role and the troubled queues for the commands of docs/guide/troubleshooting.md, and prints the
# assignment of its $ID.
set -euo pipefail

psql -Xq -v ON_ERROR_STOP=1 >/dev/null <<'SQL'
CREATE ROLE on_call LOGIN;
SELECT queen.grant_admin('on_call');

SELECT queen.enqueue('mail', jsonb_build_object('order', n, 'customer_id', 42), headers => '{"queen_type": "InvoiceJob"}')
FROM generate_series(4711, 4713) n;
SELECT queen.fail(message_id, receipt, 'invalid address') FROM queen.dequeue('mail');
SELECT queen.fail(message_id, receipt, 'timeout after 5003 ms') FROM queen.dequeue('mail');
SELECT queen.retry(message_id, receipt, error => 'KeyError: vat', delay => '1 hour') FROM queen.dequeue('mail');

SELECT queen.push('orders', '{"order": 4711}', partition => 'customer-7');
SELECT queen.nack(lease, error => 'no such product', delay => '1 hour')
FROM queen.pop('orders', 'billing', partition => 'customer-7');
SQL
psql -XAt -c "SELECT 'ID=' || message_id FROM queen.list_jobs('mail', error => 'invalid address')"
