-- The results of a framework's tasks. src/workqueue/results/README.md has the design.

CREATE TABLE queen.results (
	key             uuid        NOT NULL,               -- a hash of tenant, queue and id
	tenant          uuid        NOT NULL,
	job_id          uuid,                               -- these two name the job that wrote it, for queen.erase
	job_queue_id    bigint,
	written_at      timestamptz NOT NULL,               -- also its version
	expires_at      timestamptz NOT NULL,
	number          integer,                            -- a member's position, or a group's size
	counted         integer,                            -- of a group: members that have ended, less those that were added
	member          text        NOT NULL COLLATE "C",   -- '' except for the members of a group
	queue           text        NOT NULL COLLATE "C",
	state           text        NOT NULL COLLATE "C",   -- pending, completed, failed, cancelled; for a group, gathering
	error           text,                               -- why the server has ended it
	value           text,                               -- JSON; of a group, the job that it sends
	PRIMARY KEY (key, member)
) WITH (vacuum_truncate = off);
ALTER TABLE queen.results ALTER value SET STATISTICS 0, ALTER error SET STATISTICS 0;
CREATE INDEX results_expires_at_idx ON queen.results (expires_at);
SELECT pg_catalog.pg_extension_config_dump('queen.results', '');

CREATE FUNCTION queen.write_results(writes json, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_write_results';
COMMENT ON FUNCTION queen.write_results(json, jsonb) IS
'Applies an array of writes, in order. A value may have 64 MB (54000).';

CREATE PROCEDURE queen.wait_results(queue text, ids text[], versions bigint[] DEFAULT NULL, timeout interval DEFAULT '30 seconds',
	options jsonb DEFAULT NULL, INOUT results json DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_results';
COMMENT ON PROCEDURE queen.wait_results(text, text[], bigint[], interval, jsonb, json) IS
'Sleeps until one of the results exists in another version than the caller has, or until the timeout (at most a day; in a transaction block, 0). Returns those results once they are on disk, as objects with "id", "state", "version", and "value" (JSON in a string) or "error". The version -1 asks only for a failure or cancellation.';
