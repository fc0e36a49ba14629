-- as installed: comments

-- Nothing outside the schema depends on what is left in it.
DROP SCHEMA queen_update CASCADE;
