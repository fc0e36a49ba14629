-- A dedup_key "name:key" finds the job of that type which holds the bare key, as Django and Rails stored it before 2.0.
\getenv inputdir PG_ABS_SRCDIR
\set topic bare_keys
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
SET queen.tenant = '51195000-0000-4000-8000-0000000000ba';
CREATE FUNCTION send(type text, dedup_key text) RETURNS uuid LANGUAGE sql
	AS $$ SELECT queen.enqueue('q', to_jsonb(dedup_key), headers => jsonb_build_object('queen_type', type), dedup_key => dedup_key) $$;
SELECT queen.create_queue('q', 'work', '{"dedup_until": "window", "dedup_window": "1 day"}');

SELECT send('shop.tasks.mail', '1') AS old, send('Shop::Bill', 'a:2') AS other \gset
SELECT send('shop.tasks.mail', 'mail:1') = :'old', send('Shop::Bill', 'Shop::Bill:a:2') = :'other';
SELECT queen.signal_by_key('q', 'mail:1', 's'), queen.signal_by_key('q', 'sms:1', 's', options => '{"missing_ok": true}');
-- another type's key, and a prefix that is not the job's type
SELECT send('sms', 'sms:1') = :'old', send('sms', 'mail:3') = send('mail', '3');
-- the type of a job that is gone is unknown, so its key drops nothing else
SELECT count(*) FROM queen.dequeue('q', 10) WHERE queen.complete(message_id, receipt);
SELECT count(send('mail', '4'));
SELECT count(*) FROM queen.dequeue('q', 10) WHERE queen.complete(message_id, receipt);
SELECT count(send('sms', 'sms:4'));
SELECT message FROM queen.dequeue('q', 10);
SELECT queen.drop_queue('q');
