-- When version 2.0 came to this database, in the unit of a message id's time: milliseconds since 1970. Messages with older
-- ids are from before the update. A dump carries the value; one of an earlier version leaves it at the time of the restore.
CREATE SEQUENCE queen.updated_at AS bigint MINVALUE 0;
SELECT pg_catalog.setval('queen.updated_at', pg_catalog.floor(extract(epoch FROM pg_catalog.clock_timestamp()) OPERATOR(pg_catalog.*) 1000)::bigint);
SELECT pg_catalog.pg_extension_config_dump('queen.updated_at', '');
