-- Consumers, throughput, problems, pages of statistics, and more columns for the views of queues and groups.

-- as installed: stat_queue_states
-- as installed: stat_group_states
-- as installed: stat_consumers
-- as installed: throughput
-- as installed: list_problems
-- as installed: list_queue_stats
-- as installed: sum_queue_stats
-- as installed: list_blocked
-- as installed: list_limit_stats

CREATE OR REPLACE VIEW queen.pg_stat_queen_queues AS SELECT s.* FROM queen.stat_queue_states() s;
CREATE OR REPLACE VIEW queen.pg_stat_queen_groups AS SELECT s.* FROM queen.stat_group_states() s;
CREATE VIEW queen.pg_stat_queen_consumers AS SELECT s.* FROM queen.stat_consumers() s;

