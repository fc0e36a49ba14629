-- Looking at logs.

-- as installed: list_messages
-- as installed: follow
-- as installed: list_partitions
