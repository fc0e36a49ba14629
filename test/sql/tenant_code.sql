-- Which tenant a SECURITY DEFINER trigger uses, depending on its owner. t/017_tenant_places.pl calls every function in every place where code can run.
\getenv inputdir PG_ABS_SRCDIR
\set topic tenant_code
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set a 'aaaaaaaa-aaaa-4aaa-aaaa-00000000000a'
\set b 'bbbbbbbb-bbbb-4bbb-bbbb-00000000000b'
CREATE ROLE regress_queen_ta;
ALTER ROLE regress_queen_ta SET queen.tenant = :'a';
SELECT queen.grant_admin('regress_queen_ta');
GRANT ALL ON SCHEMA test_tenant_code TO regress_queen_ta;

SET queen.tenant = :'b';

-- An outbox: what a SECURITY DEFINER trigger pushes goes to its owner's tenant, whoever writes.
CREATE TABLE orders (id int);
CREATE FUNCTION outbox() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$
BEGIN
	PERFORM queen.push('outbox', to_jsonb(NEW.id));
	RETURN NULL;
END
$$;
ALTER FUNCTION outbox() OWNER TO regress_queen_ta;
CREATE TRIGGER outbox AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION outbox();
INSERT INTO orders VALUES (1);
SELECT count(*) FROM queen.describe_queues() WHERE queue = 'outbox';
SET queen.tenant = :'a';
SELECT stored('outbox');
SET queen.tenant = :'b';
-- A superuser's function serves every tenant, and so does that of a role that may choose its tenant. One that has neither is refused, but in a session without a tenant.
ALTER ROLE regress_queen_ta RESET queen.tenant;
SELECT attempt('INSERT INTO orders VALUES (2)');
GRANT SET ON PARAMETER queen.tenant TO regress_queen_ta;
INSERT INTO orders VALUES (3);
SELECT stored('outbox');
REVOKE SET ON PARAMETER queen.tenant FROM regress_queen_ta;
RESET queen.tenant;
INSERT INTO orders VALUES (4);
SELECT stored('outbox');
SET queen.tenant = :'b';
ALTER FUNCTION outbox() OWNER TO CURRENT_USER;
INSERT INTO orders VALUES (5);
SELECT stored('outbox');
-- Tenants can be required.
RESET queen.tenant;
SET queen.require_tenant = on;
SELECT attempt('INSERT INTO orders VALUES (6)');
SELECT state FROM queen.status() WHERE item = 'tenant';
SET queen.tenant = :'b';
INSERT INTO orders VALUES (7);
SELECT stored('outbox');

-- Other tests count what is there of all tenants.
RESET queen.require_tenant;
SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues();
SET queen.tenant = :'a';
SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues();
RESET queen.tenant;
SELECT queen.drop_queue('outbox');
DROP OWNED BY regress_queen_ta CASCADE;
DROP ROLE regress_queen_ta;
