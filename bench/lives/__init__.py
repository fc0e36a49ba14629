"""The whole life of a message (add, work, delete, vacuum) in queen and its alternatives. bench/lives.sh runs it."""
