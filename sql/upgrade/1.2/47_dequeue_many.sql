
-- as installed: dequeue_many
