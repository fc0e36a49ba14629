-- Consumers, throughput, and more columns for the views of queues and groups.

-- as installed: stat_queue_states
-- as installed: stat_group_states
-- as installed: stat_consumers
-- as installed: throughput

CREATE OR REPLACE VIEW queen.pg_stat_queen_queues AS SELECT s.* FROM queen.stat_queue_states() s;
CREATE OR REPLACE VIEW queen.pg_stat_queen_groups AS SELECT s.* FROM queen.stat_group_states() s;
CREATE VIEW queen.pg_stat_queen_consumers AS SELECT s.* FROM queen.stat_consumers() s;

