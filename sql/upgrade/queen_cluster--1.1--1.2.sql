-- queen_cluster--1.1--1.2.sql: what ALTER EXTENSION queen_cluster UPDATE runs on version 1.1. It must end in what a fresh install of 1.2 makes.
\echo Use "ALTER EXTENSION queen_cluster UPDATE TO '1.2'" to load this file. \quit

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);
