-- Looking at jobs.

CREATE INDEX log_timers_message_id_idx ON queen.log_timers (message_id) WHERE partition = 'Default' AND timer_key <> message_id::text;
