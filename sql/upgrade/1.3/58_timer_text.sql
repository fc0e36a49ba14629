
-- ---- a delayed job keeps its JSON as text ----

ALTER TABLE queen.log_timers ADD message_text pg_catalog.text COLLATE pg_catalog."C";
ALTER TABLE queen.log_timers ALTER message_text SET STATISTICS 0;
