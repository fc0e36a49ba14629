-- Looking at jobs.

-- Finds a job by its id while it is a timer with a key of its own. Delayed messages, whose key is their id, and timers for the partitions of a
-- log have no entry.
CREATE INDEX log_timers_message_id_idx ON queen.log_timers (message_id) WHERE partition = 'Default' AND timer_key <> message_id::text;
