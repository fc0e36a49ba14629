-- live.sql: the queues of a small shop, and procedures that play its producers and workers. live.sh calls them.
SET client_min_messages = warning;
CREATE SCHEMA shop;

SELECT queen.create_queue(name, kind, options::jsonb) FROM (VALUES
	('mail', 'work', '{"keep_finished": "1 hour", "max_delivery_attempts": 3, "retry_delay_base": "5 seconds"}'),
	('webhooks', 'work', '{"keep_finished": "1 hour", "max_in_flight_per_key": 1, "retry_delay_base": "10 seconds", "retry_delay_max": "10 minutes"}'),
	('thumbnails', 'work', '{"keep_finished": "10 minutes"}'),
	('invoices', 'work', '{"keep_finished": "1 hour"}'),
	('reports', 'work', '{"keep_finished": "1 hour"}'),
	('orders', 'log', '{"retry_delay": "10 minutes", "max_deliveries": 20, "retention": "2 hours"}'),
	('page-views', 'log', '{"retention": "10 minutes"}')) AS q (name, kind, options);
SELECT queen.subscribe('orders', g) FROM unnest('{billing,shipping,search-index}'::text[]) g;
SELECT queen.subscribe('page-views', 'analytics');

SELECT queen.declare_cron('reports', 'sales-by-region', '*/5 * * * *', '{"report": "sales by region"}');
SELECT queen.declare_cron('reports', 'low-stock', '@every 90s', '{"report": "low stock"}');
SELECT queen.declare_cron('mail', 'weekly-digest', '0 8 * * mon', '{"template": "digest"}', 'Europe/Berlin');

CREATE SEQUENCE shop.order_number START 4711;

CREATE FUNCTION shop.one_of(VARIADIC choices text[]) RETURNS text
RETURN choices[1 + floor(random() ^ 2 * cardinality(choices))];

/* The headers that give a job its type. The libraries do this by themselves. */
CREATE FUNCTION shop.typed(type text) RETURNS jsonb RETURN jsonb_build_object('queen_type', type);

/* What an application does: all messages about an order commit together. */
CREATE FUNCTION shop.place_order() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	id bigint := nextval('shop.order_number');
	customer text := shop.one_of('acme', 'globex', 'initech', 'umbrella', 'hooli', 'stark', 'wayne', 'wonka');
	address text := shop.one_of('ann', 'bo', 'chen', 'dara', 'emil') || '@' || CASE WHEN id % 173 = 40 THEN '' ELSE customer || '.example' END;
BEGIN
	PERFORM queen.push('orders', jsonb_build_object('order', id, 'product', CASE WHEN id = 4730 THEN 'discontinued'
		ELSE shop.one_of('lamp', 'chair', 'desk', 'shelf') END, 'total', round((5 + random() * 400)::numeric, 2)), 'customer-' || id % 200);
	PERFORM queen.enqueue('mail', jsonb_build_object('template', 'receipt', 'order', id, 'to', address), key => customer,
		headers => shop.typed('SendReceipt'));
	IF id % 3 = 0 THEN
		PERFORM queen.enqueue('webhooks', jsonb_build_object('event', 'order.created', 'order', id), key => customer,
			headers => shop.typed(CASE WHEN id % 12 = 0 THEN 'SyncWarehouse' ELSE 'NotifyCustomer' END));
	END IF;
	IF id % 40 = 0 THEN
		PERFORM queen.enqueue('invoices', jsonb_build_object('order', id, 'customer', customer), headers => shop.typed('CreateInvoice'));
		PERFORM queen.schedule('mail', 'review-' || id, jsonb_build_object('template', 'review', 'order', id, 'to', address),
			delay => random() * interval '30 minutes', headers => shop.typed('AskForReview'));
	END IF;
END $$;

/* What comes in within half a second. */
CREATE FUNCTION shop.trade(minute float8) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM shop.place_order() FROM generate_series(1, round(random() * (4 + 1.6 * sin(minute / 5) + 0.8 * sin(minute / 1.3)))::int);
	PERFORM queen.push_batch('page-views', (SELECT jsonb_agg(jsonb_build_object('path', shop.one_of('/', '/cart', '/search', '/help')))
		FROM generate_series(1, round(14 + 6 * sin(minute / 7))::int)), 'visitor-' || floor(random() * 50));
	IF random() < 0.004 THEN
		PERFORM queen.enqueue('thumbnails', jsonb_build_object('image', left(md5(random()::text), 8) || '.jpg', 'width', 320),
			priority => 'low', headers => shop.typed('ResizeImage')) FROM generate_series(1, 400);
	END IF;
END $$;

CREATE PROCEDURE shop.produce() LANGUAGE plpgsql AS $$
BEGIN
	FOR i IN 1..300 LOOP
		PERFORM shop.place_order();
	END LOOP;
	LOOP
		COMMIT;
		PERFORM shop.trade(extract(epoch FROM clock_timestamp()) / 60);
		COMMIT;
		PERFORM pg_sleep(0.5);
	END LOOP;
END $$;

/* Why this attempt fails; null if it succeeds. */
CREATE FUNCTION shop.error_of(queue text, message jsonb) RETURNS text
RETURN CASE
	WHEN message ->> 'to' LIKE '%@' THEN 'invalid address "' || (message ->> 'to') || '"'
	WHEN queue = 'mail' AND (random() < 0.02 OR (message ->> 'order')::bigint % 97 = 0) THEN 'SMTP timeout after ' || 5000 + floor(random() * 90) || ' ms'
	WHEN queue = 'webhooks' AND (message ->> 'order')::bigint % 12 = 0 AND (message ->> 'order')::bigint > 16000 THEN 'HTTP 401 Unauthorized: the API key has expired'
	WHEN queue = 'webhooks' AND random() < 0.04 THEN shop.one_of('HTTP 503 Service Unavailable', 'connection reset by peer')
	WHEN queue = 'thumbnails' AND message ->> 'image' LIKE '00%' THEN 'not a JPEG file: starts with 0x89 0x50'
END;

CREATE FUNCTION shop.finish(job queen.delivery) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	error text := shop.error_of(job.queue, job.message);
BEGIN
	PERFORM CASE WHEN error IS NULL THEN queen.complete(job.message_id, job.receipt)
		WHEN error LIKE 'invalid%' OR error LIKE 'not a%' THEN queen.fail(job.message_id, job.receipt, error)
		ELSE queen.retry(job.message_id, job.receipt, error => error) END;
END $$;

/* A worker for jobs that take about so many seconds. */
CREATE PROCEDURE shop.work(queues text[], seconds float8) LANGUAGE plpgsql AS $$
DECLARE
	job queen.delivery;
BEGIN
	LOOP
		SELECT * INTO job FROM queen.dequeue_any(queues, wait => '5 seconds');
		COMMIT;
		CONTINUE WHEN job.receipt IS NULL;
		PERFORM pg_sleep(seconds * (0.5 + random()));
		PERFORM shop.finish(job);
		COMMIT;
	END LOOP;
END $$;

/* Handles a batch of a log. Shipping cannot get past a discontinued product. */
CREATE FUNCTION shop.read(log text, reader text, wait interval) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM CASE WHEN reader = 'shipping' AND bool_or(m.message ->> 'product' = 'discontinued')
		THEN queen.nack(m.lease, error => 'no such product: "discontinued"')::text ELSE queen.ack(m.lease)::text END
	FROM queen.pop(log, reader, 5000, wait => wait, max_partitions => 200) m GROUP BY m.lease;
END $$;

CREATE PROCEDURE shop.consume(log text, reader text) LANGUAGE plpgsql AS $$
BEGIN
	LOOP
		PERFORM shop.read(log, reader, '5 seconds');
		COMMIT;
		PERFORM pg_sleep(0.5);
	END LOOP;
END $$;
