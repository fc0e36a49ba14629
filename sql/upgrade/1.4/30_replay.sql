-- ---- replays ----

ALTER TABLE queen.log_cursors ADD replay_from bigint, ADD replay_to bigint, ADD replay_letter bigint;
CREATE INDEX dead_letters_partition_id_msg_offset_idx ON queen.dead_letters (partition_id, msg_offset) WHERE partition_id IS NOT NULL;

-- as installed: deleted_until

