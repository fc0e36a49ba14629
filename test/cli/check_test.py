"""queen check, on a server that has yet to get queen."""
# tier: more
import os
import re

from harness import Database, Postgres, contains, equal, main, test

server = Postgres()
os.environ["PGPORT"] = str(server.port)

ATTENTION = 4
STEPS = ["memory", "waits_in_statistics", "not_preloaded", "not_installed"]


def restart(*settings: str) -> None:
    server.settings = ("fsync=off", "wal_level=logical", "max_worker_processes=8", "autovacuum=on", *settings)
    server.stop()
    server.start()


def uninstall(db: Database, *settings: str) -> None:
    db.sql("DROP EXTENSION queen CASCADE; DROP SCHEMA queen")
    db.sql("ALTER SYSTEM SET shared_preload_libraries = auto_explain, '$libdir/pg_stat_statements'")
    restart(*settings)


def findings(db: Database, *arguments: str, status: int = 0) -> dict[str, str]:
    return {row["code"]: "{severity}: {message}. {detail} {hint}".format(**row)
            for row in db.rows("check", *arguments, status=status)}


@test
def steps(db: Database) -> None:
    """its steps install queen, and keep the other libraries"""
    uninstall(db, "shared_buffers=128MB", "max_connections=100")
    contains(db.queen("check", "--format", "table").stdout.decode(), "Nothing stands in the way", "MB of shared memory")
    found = findings(db, "--fail-on", "notice", status=ATTENTION)
    equal(list(found), STEPS)
    db.sql(re.findall("ALTER SYSTEM.*;", found["not_preloaded"])[0])
    contains(findings(db)["not_preloaded"], "already: restart")
    restart()
    equal(db.value("SHOW shared_preload_libraries"), 'auto_explain, "$libdir/pg_stat_statements", queen')
    db.sql("CREATE EXTENSION queen")
    equal(findings(db), {})


@test
def obstacles(db: Database) -> None:
    """it finds obstacles, the worst first, even as a role without rights"""
    uninstall(db, "max_worker_processes=2", "autovacuum=off", "shared_preload_libraries=auto_explain")
    db.sql("SELECT pg_create_physical_replication_slot('standby'), "
           "pg_create_logical_replication_slot('cdc', 'test_decoding')")
    db.sql(f"CREATE ROLE app LOGIN; ALTER DATABASE {db.name} OWNER TO app; CREATE SCHEMA queen AUTHORIZATION app;"
           'CREATE PUBLICATION "all\033" FOR ALL TABLES')
    expected = ["no_worker_slots", "schema_taken", "published_tables", "decoded_tables", "autovacuum_off", "memory",
                "standbys", "no_shrinking", "retained_wal", "not_preloaded", "not_installed", "owner_dump"]
    found = findings(db, status=ATTENTION)
    equal(list(found), expected)
    contains(found["no_worker_slots"], "is 2, of which others use 1", "standbys first")
    contains(found["not_preloaded"], "-c shared_preload_libraries='auto_explain,queen'")
    found = findings(db, "-U", "app", status=ATTENTION)
    equal(list(found), expected + ["partly_checked"])
    contains(found["not_preloaded"], "Add queen to the libraries")
    contains(db.queen("check", "--format", "table", status=ATTENTION).stdout.decode(), r'"all\x1b"')
    db.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")


@test
def memory(db: Database) -> None:
    """its figure for memory is what the library takes, or a little more"""
    size = "SELECT setting::int FROM pg_settings WHERE name = 'shared_memory_size'"
    uninstall(db)
    for buffers, connections in ("32MB", 20), ("128MB", 100), ("512MB", 1000), ("1100MB", 100):
        settings = f"shared_buffers={buffers}", f"max_connections={connections}"
        restart(*settings, "shared_preload_libraries=")
        said, without = int(re.findall(r"about (\d+) MB", findings(db)["memory"])[0]), int(db.value(size))
        restart(*settings, "shared_preload_libraries=queen")
        taken = int(db.value(size)) - without
        assert taken <= said <= taken * 1.03 + 2, f"with {settings}, queen takes {taken} MB, and the check says {said}"


@test
def dumps_and_slots(db: Database) -> None:
    """it names the call that lets the owner dump, and a slot that may retain WAL, until that is settled"""
    restart("shared_preload_libraries=queen")
    db.sql(f"CREATE ROLE \"Ann\"; ALTER DATABASE {db.name} OWNER TO \"Ann\"")
    db.sql("SELECT pg_create_logical_replication_slot('copy', 'pgoutput')")
    found = findings(db)
    equal(list(found), ["retained_wal", "owner_dump"])
    db.sql(re.findall(r"SELECT queen.grant_backup\(.*?\)", found["owner_dump"])[0])
    restart("shared_preload_libraries=queen", "max_slot_wal_keep_size=1GB")
    equal(findings(db), {})
    db.sql("SELECT pg_drop_replication_slot('copy')")


@test
def few_slots(db: Database) -> None:
    """it warns if no worker slot would be left, and foresees what CREATE EXTENSION refuses"""
    uninstall(db, "max_worker_processes=3")
    equal(list(findings(db, "--fail-on", "critical")), ["few_worker_slots", "no_handlers", *STEPS])
    db.sql("ALTER DEFAULT PRIVILEGES GRANT CREATE ON SCHEMAS TO PUBLIC; DROP EXTENSION plpgsql;"
           "CREATE SCHEMA queen_roles CREATE TABLE t (); CREATE SCHEMA queen_internal CREATE TABLE t ()")
    equal([row["code"] for row in db.rows("check", status=ATTENTION)][:4],
          ["schema_taken", "schema_taken", "default_privileges", "no_plpgsql"])


@test
def old_version(db: Database) -> None:
    """it names an update that is due, and files that are too old; with Patroni, it avoids ALTER SYSTEM"""
    uninstall(db)
    db.sql("CREATE EXTENSION queen")
    db.claim_version("1.4")
    found = findings(db, "-d", f"dbname={db.name} application_name=Patroni", status=ATTENTION)
    equal(list(found), ["not_preloaded", "memory", "update_needed"])
    contains(found["not_preloaded"], "patronictl edit-config")
    contains(found["update_needed"], 'Extension "queen" has version 1.4', "ALTER EXTENSION queen UPDATE")
    files = db.value("SELECT rtrim(pg_get_viewdef('pg_available_extensions'), ';')")
    db.sql("SET allow_system_table_mods = on; CREATE OR REPLACE VIEW pg_catalog.pg_available_extensions AS "
           + files.replace("e.default_version", "'1.4'::text AS default_version"))
    found = findings(db, status=ATTENTION)
    equal(list(found), ["files_outdated", "not_preloaded", "memory"])
    contains(found["files_outdated"], "files of queen 1.4", "need version 2.0")


@test
def no_files(db: Database) -> None:
    """without the files it names the package, or says that the service will not take it"""
    uninstall(db)
    # the files may be shared with other servers, so hide them in this database only
    db.sql("SET allow_system_table_mods = on; CREATE OR REPLACE VIEW pg_catalog.pg_available_extensions AS "
           + db.value("SELECT rtrim(pg_get_viewdef('pg_available_extensions'), ';')") + " WHERE e.name <> 'queen'")
    found = findings(db, status=ATTENTION)
    assert re.match(r"critical: .*postgresql-\d\d-queen", found["files_missing"])
    contains(found["not_preloaded"], "Install the files first")
    db.sql("CREATE ROLE rds_superuser")
    equal(list(findings(db, status=ATTENTION))[0], "managed_service")


main()
