# Makefile: builds queen.so and queen--VERSION.sql with PGXS, and the program queen in cli/; every other goal is a script in tools/.
#
#   make                       build against the server that PG_CONFIG names
#   make install               into that server, and the program into PREFIX (DESTDIR works)
#   make cli install-cli       the program alone, which needs no server; installs its libraries with apt first
#   make installcheck          pg_regress and isolation tests on a running server that has test/regress.conf's settings,
#                              after "make install-for-tests" and "make -C test/modules/queen_test install"
#   make demo check bench soak on a private copy of the server, as root or not; install what is missing with apt first
#   make psql                  psql on such a server, in a database that has the extension
#   make check-all             check, and what developers run besides: the longer tests, linters, sanitizers, fuzzing, the soak
#   make check-assert          regression, isolation and TAP tests on a server with assertions, which it builds once; VALGRIND=1
#   make check-changed         the tests that have changed, 20 times under load; SINCE=commit, TIMES=20
#   make check-newest          raise the pinned frameworks, drivers and ORMs to their newest releases, and test the libraries
#   make check-release         all versions of PostgreSQL, fresh systems, packages and upgrades; root only, takes hours
#   make check-versions        check on PostgreSQL 15 to 19, each on a fresh system; root only (see tools/versions.sh)
#   make check-cross           build for ARM and macOS, and run some regression tests on an emulated ARM (see tools/cross.sh)
#   make deb dist              Debian packages for each PostgreSQL that is here, and for the program; an archive for PGXN
#   make release               all that a release publishes, in build/release; PG_MAJOR=18 for one version (see tools/release.sh)
#   make bench-core            what the calls of src/core/hotlist cost, in pairs of taking and releasing a lock; no server
#   make lint tidy format unit the parts
#   make docs                  the manual as a site, in build/site; SERVE=1 serves it on this machine instead
#   make reference             write the generated parts of docs/reference from the catalog of a fresh install
#
# Variables: PG_CONFIG or PG_MAJOR (which server), CXX (g++ or clang++), WERROR=1 (warnings are errors: CI),
# UNITY= (compile file by file, not folder by folder),
# CLI=yes or no (whether make and make install include the program; by default they do if its libraries are there),
# PREFIX (/usr/local, or where the server is if you cannot write there),
# for check: SUITES="regress tap", TESTS="names", KEEP=1 (see tools/check.sh), for check-versions: VERSIONS="17 18" too,
# for demo: INPUT=file, KEY=json.path or column, RATE=events/s, ENCODING, SEPARATOR, HEADER, SHEET, EVENTS, UI=1 (see demo/README.md),
# for soak: MINUTES=5 or SECONDS=300, SEED=1, KILL_EVERY=60 (see tools/soak.sh),
# and for bench: BENCHES="lives push hotlist wake idle timers workqueue state keys rights peers", PGMQ=dir with pgmq's sources, REPS, SECONDS_EACH, SYNC, … (see bench/*.sh).

script_goals := cli install-cli demo psql check check-all check-assert check-changed check-cross check-newest check-release check-versions deb dist release bench bench-core soak lint tidy format unit docs reference help

ifneq ($(filter $(script_goals),$(MAKECMDGOALS)),)

# ---- goals that are scripts: nothing of PostgreSQL is needed to read this half, the scripts install it first ----

.NOTPARALLEL:
.PHONY: $(MAKECMDGOALS)

check:
	@tools/check.sh

check-all:
	@tools/check.sh --all

check-assert:
	@tools/check_assert.sh

check-changed:
	@tools/check_changed.sh

check-newest:
	@tools/check_newest.sh

check-cross:
	@tools/cross.sh

check-release:
	@tools/check_release.sh

deb:
	@tools/deb.sh

dist:
	@tools/dist.sh

release:
	@tools/release.sh

check-versions:
	@tools/need.sh versions
	@tools/versions.sh $(VERSIONS)

cli install-cli:
	@tools/need.sh cli
	+@$(MAKE) --no-print-directory -C cli $(if $(filter -j%,$(MAKEFLAGS)),,-j$$(nproc)) $(if $(filter install-cli,$@),install)

demo_needs_program = $(value INPUT)$(filter-out 0,$(UI))
demo:
	@tools/need.sh demo $(if $(demo_needs_program),cli)
	@$(if $(demo_needs_program),tools/with_program.sh) tools/with_server.sh demo/demo.sh

psql:
	@tools/with_server.sh psql

bench:
	@tools/need.sh bench
	@TMPDIR=$${TMPDIR:-/var/tmp} CLI_CXXFLAGS=-O2 tools/with_program.sh tools/with_server.sh -c shared_buffers=1GB -c max_wal_size=8GB $(if $(POOL),-c queen.hotlist_size=$(POOL)) bench/run.sh

bench-core:
	@tools/need.sh bench-core
	+@$(MAKE) --no-print-directory -C bench/core

soak:
	@SOAK_SECONDS='$(SECONDS)' tools/soak.sh

lint:
	@tools/need.sh lint
	@tools/lint.sh

tidy:
	@tools/need.sh lint
	@tools/tidy.sh

format:
	@tools/need.sh lint
	@tools/format.sh

unit:
	@tools/need.sh test
	+@$(MAKE) --no-print-directory -C test/unit check

docs:
	@tools/need.sh site
	@tools/site.sh $(if $(filter-out 0,$(SERVE)),--serve)

reference:
	@tools/need.sh docs
	@tools/with_server.sh tools/reference.py

help:
	@sed -n '2,/^$$/s/^# \{0,1\}//p' Makefile

# "make all check": the other goals need the other half of this file
$(filter-out $(script_goals),$(MAKECMDGOALS)):
	+@$(MAKE) --no-print-directory $@

else

# ---- goals of PGXS ----

here := $(patsubst %/,%,$(dir $(lastword $(MAKEFILE_LIST))))

# PGXS replaces these, and make would pass its values on to the program's build in place of the caller's.
callers_flags := $(foreach name,CXXFLAGS CPPFLAGS LDFLAGS,$(if $(filter environment,$(origin $(name))),$(name)='$(subst ','\'',$($(name)))'))

# Debian's /usr/bin/pg_config is a wrapper that answers for the newest version, so the versioned one is named.
ifndef PG_CONFIG
ifdef PG_MAJOR
PG_CONFIG := /usr/lib/postgresql/$(PG_MAJOR)/bin/pg_config
else
PG_CONFIG := $(firstword $(wildcard /usr/lib/postgresql/15/bin/pg_config) pg_config)
endif
endif

PGXS := $(shell $(PG_CONFIG) --pgxs 2>/dev/null)
ifeq ($(wildcard $(PGXS)),)
$(error no PGXS from "$(PG_CONFIG) --pgxs": name another server with PG_CONFIG=, or install one with "tools/need.sh build")
endif

EXTENSION = queen
MODULE_big = queen

# The install script, in this order. A file in sql/ that is not named here is an error, and so is the reverse.
SQL_FILES = sql/00_header.sql \
	sql/10_tables.sql \
	sql/12_updated_at.sql \
	sql/15_triggers.sql \
	sql/20_types.sql \
	sql/30_admin.sql \
	sql/35_groups.sql \
	sql/40_push.sql \
	sql/44_capture.sql \
	sql/45_timers.sql \
	sql/46_cron_runs.sql \
	sql/47_workqueue.sql \
	sql/48_deliveries.sql \
	sql/49_jobs.sql \
	sql/49_key_limits.sql \
	sql/49_steering.sql \
	sql/50_pop.sql \
	sql/52_browse.sql \
	sql/55_wait.sql \
	sql/56_worker.sql \
	sql/57_handlers.sql \
	sql/58_flows.sql \
	sql/59_results.sql \
	sql/60_ack.sql \
	sql/65_dead.sql \
	sql/67_transfer.sql \
	sql/70_views.sql \
	sql/71_events.sql \
	sql/72_state.sql \
	sql/73_storage.sql \
	sql/74_activity.sql \
	sql/75_hotlist.sql \
	sql/76_job_types.sql \
	sql/77_workers.sql \
	sql/78_history.sql \
	sql/79_problems.sql \
	sql/80_maintain.sql \
	sql/82_verify.sql \
	sql/85_rights.sql \
	sql/86_change_rights.sql \
	sql/88_all_tables.sql \
	sql/90_grants.sql

version := $(shell sed -n "s/^default_version = '\(.*\)'$$/\1/p" $(here)/queen.control)
install_script := queen--$(version).sql
update_steps := $(sort $(wildcard $(here)/sql/upgrade/from_*.sql))
update_scripts := $(update_steps:$(here)/sql/upgrade/from_%.sql=build/queen--%--$(version).sql)
DATA_built = $(install_script) $(update_scripts)
DATA = $(patsubst $(here)/%,%,$(wildcard $(here)/monitoring/*))

sources := $(patsubst $(here)/src/%,%,$(wildcard $(here)/src/*.cpp $(here)/src/*/*.cpp $(here)/src/*/*/*.cpp))
# Each folder is compiled as one file, which takes half the time. Left out are the files at the top of the core, which have
# few headers in common, and those whose objects queen_cluster shares.
UNITY = 1
shared_sources = server/calls/call_site.cpp server/calls/errors.cpp server/processes/client.cpp server/processes/slow_log.cpp server/catalog_version.cpp
single_sources := module.cpp $(shared_sources) $(patsubst $(here)/src/%,%,$(wildcard $(here)/src/core/*.cpp))
united := $(if $(filter-out 0,$(UNITY)),$(filter-out $(single_sources),$(sources)))
unities := $(patsubst %/,build/obj/%.unity.cpp,$(sort $(dir $(united))))
OBJS = $(unities:.cpp=.o) $(patsubst %.cpp,build/obj/%.o,$(filter-out $(united),$(sources)))
SHLIB_LINK += -lzstd -llz4

REGRESS = $(basename $(notdir $(sort $(wildcard $(here)/test/sql/*.sql))))
REGRESS_OPTS = --inputdir=$(here)/test --outputdir=build/installcheck
ISOLATION = $(basename $(notdir $(sort $(wildcard $(here)/test/specs/*.spec))))
ISOLATION_OPTS = --inputdir=$(here)/test --outputdir=build/installcheck

# The second extension, queen_cluster, has a library of its own, so that queen.so does not need libpq.
cluster_script := build/queen_cluster--$(version).sql
cluster_sql := $(sort $(wildcard $(here)/cluster/sql/*.sql))
cluster_objs := $(patsubst $(here)/cluster/src/%.cpp,build/obj/cluster/%.o,$(wildcard $(here)/cluster/src/*.cpp))
cluster_library = queen_cluster$(DLSUFFIX)
cluster_update_script := $(foreach from,1.1 1.2 1.3 1.4,build/queen_cluster--$(from)--$(version).sql)
DATA += cluster/queen_cluster.control
DATA_built += $(cluster_script) $(cluster_update_script)

EXTRA_CLEAN = build $(cluster_library)

# No bitcode: PGXS would compile it without our flags, and inlining our functions gains nothing.
override with_llvm = no
include $(PGXS)
include $(here)/mk/cxx.mk
# A build in another folder must not find what has been built in the checkout.
VPATH =
vpath %.control $(here)
# PGXS would link with CC
override COMPILER = $(CXX) $(CXXFLAGS)

# ---- objects: own rules, because PGXS has none that tracks headers everywhere, nor one with a wall for the core ----

compile_core = $(CXX) $(filter-out -isystem% -I%,$(CXXFLAGS)) -I$(here)/src $(queen_core_cppflags)
compile_server = $(CXX) $(CXXFLAGS) -I$(here)/src $(queen_server_cppflags)

# Rewritten only when the commands change, so that another compiler or server never meets old objects.
build/flags: FORCE
	@mkdir -p $(@D)
	@echo '$(subst ','\'',$(compile_server)) # PostgreSQL $(VERSION)' | cmp -s - $@ || \
		echo '$(subst ','\'',$(compile_server)) # PostgreSQL $(VERSION)' >$@

build/obj/core/%.o: $(here)/src/core/%.cpp build/flags
	@mkdir -p $(@D)
	$(compile_core) -MMD -MP -c -o $@ $<

# Parsing these headers is most of the work for each file, so they are precompiled.
pch = build/obj/precompiled.h
pch_text = printf '\#include <%s>\n' server/pg.h
pch_inputs = build/flags $(here)/src/server/pg.h $(here)/src/server/compat.h

# Rewritten when the compiler or any header changes. Times of files do not tell: packages install theirs with old ones.
$(pch): FORCE
	@mkdir -p $(@D)
	@text=$$({ $(pch_text); printf '// '; { $(CXX) --version; $(pch_text) | $(compile_server) -E -P -dD -x c++ -; } | cksum; }); \
		printf '%s\n' "$$text" | cmp -s - $@ || printf '%s\n' "$$text" >$@

# g++ 12 for ARM sometimes writes one that it crashes on. It ignores an empty one.
$(pch).gch: $(pch) $(pch_inputs)
	$(compile_server) $(if $(queen_cxx_is_clang),-fpch-instantiate-templates) -x c++-header -c -o $@ $<
	@$(compile_server) -include $< -fsyntax-only -x c++ /dev/null || : >$@

build/obj/%.o: $(here)/src/%.cpp $(pch_inputs) | $(pch).gch
	@mkdir -p $(@D)
	$(compile_server) -include $(pch) -MMD -MP -c -o $@ $<

# Rewritten only when a file comes or goes.
$(unities): build/obj/%.unity.cpp: FORCE
	@mkdir -p $(@D)
	@text=$$(printf '#include "%s"\n' $(foreach file,$(sort $(united)),$(if $(filter $*/,$(dir $(file))),$(file)))); \
		printf '%s\n' "$$text" | cmp -s - $@ || printf '%s\n' "$$text" >$@

$(filter build/obj/core/%,$(unities:.cpp=.o)): %.o: %.cpp build/flags
	$(compile_core) -MMD -MP -c -o $@ $<

$(filter-out build/obj/core/%,$(unities:.cpp=.o)): %.o: %.cpp $(pch_inputs) | $(pch).gch
	$(compile_server) -include $(pch) -MMD -MP -c -o $@ $<

# Only one file knows the version, so that raising it recompiles nothing else.
version_flag = -DQUEEN_VERSION=$(version)
version_object = build/obj/server/catalog_version.o
$(version_object): $(here)/src/server/catalog_version.cpp $(here)/queen.control $(pch_inputs) | $(pch).gch
	@mkdir -p $(@D)
	$(compile_server) $(version_flag) -include $(pch) -MMD -MP -c -o $@ $<

-include $(OBJS:.o=.d)

# ---- queen_cluster ----

build/obj/cluster/%.o: $(here)/cluster/src/%.cpp $(pch_inputs) | $(pch).gch
	@mkdir -p $(@D)
	$(compile_server) -idirafter $(includedir) -include $(pch) -MMD -MP -c -o $@ $<

-include $(cluster_objs:.o=.d)

# BE_DLLLIBS: on macOS, the linker must be shown the server.
$(cluster_library): $(cluster_objs) $(shared_sources:%.cpp=build/obj/%.o)
	$(LINK.shared) -o $@ $^ $(LDFLAGS) $(LDFLAGS_SL) $(libpq) $(BE_DLLLIBS)

$(cluster_script): $(cluster_sql)
	@mkdir -p $(@D)
	@cat $^ >$@.tmp && mv $@.tmp $@

$(cluster_update_script): build/queen_cluster--%--$(version).sql: $(here)/sql/upgrade/queen_cluster.sql $(cluster_script) $(here)/tools/cluster_update_script.awk
	@awk -v from=$* -v install=$(cluster_script) -f '$(here)/tools/cluster_update_script.awk' '$<' >$@.tmp && mv $@.tmp $@

all: $(cluster_library)
install: install-cluster
uninstall: uninstall-cluster
install-cluster: $(cluster_library) installdirs-lib
	$(INSTALL_SHLIB) $< '$(DESTDIR)$(pkglibdir)/'
uninstall-cluster:
	rm -f '$(DESTDIR)$(pkglibdir)/$(cluster_library)'
.PHONY: install-cluster uninstall-cluster

# ---- the program ----

# Whoever installs into a server of their own may not be able to write to /usr/local.
PREFIX ?= $(if $(DESTDIR)$(shell [ -w /usr/local/bin ] && echo yes),/usr/local,$(patsubst %/bin,%,$(bindir)))
make_cli = $(MAKE) --no-print-directory -C $(here)/cli $(callers_flags) PREFIX='$(PREFIX)' $(if $(filter-out .,$(here)),BUILD='$(CURDIR)/build/cli')

ifneq ($(CLI),no)
all: all-program
install: install-program
uninstall: uninstall-program
endif
install-program: | all-program
with_program = [ '$(CLI)' = yes ] || $(make_cli) probe >/dev/null 2>&1
all-program:
	+@if $(with_program); then $(make_cli); else echo 'The program queen is left out, because its libraries are missing: see cli/README.md.'; fi
# The right to write into the server's folders is enough, unless the program was asked for.
install-program:
	+@if $(with_program); then $(make_cli) install $(if $(filter yes,$(CLI))$(filter command,$(origin PREFIX)),,|| \
		echo 'The program queen is left out, because it could not be installed into $(PREFIX): choose another PREFIX.'); fi
uninstall-program:
	+@$(make_cli) uninstall
.PHONY: all-program install-program uninstall-program

# ---- the library of the tests: the same objects, and entry points that no release contains ----

test_object = build/obj/test_internals.o build/obj/test_lock_counts.o
$(test_object): build/obj/test_%.o: $(here)/test/modules/queen_test/%.cpp $(pch_inputs) | $(pch).gch
	$(compile_server) -include $(pch) -MMD -MP -c -o $@ $<

-include $(test_object:.o=.d)

build/queen_for_tests.so: $(OBJS) $(test_object)
	$(LINK.shared) -Wl,--wrap=LWLockAcquire -o $@ $^ $(LDFLAGS) $(LDFLAGS_SL) $(SHLIB_LINK)

.PHONY: install-for-tests
install-for-tests: install build/queen_for_tests.so
	$(INSTALL_SHLIB) build/queen_for_tests.so '$(DESTDIR)$(pkglibdir)/$(shlib)'

# for tools/lint.sh and tools/tidy.sh
print-install-script: $(install_script) ; @echo '$<'
print-cluster-script: $(cluster_script) ; @echo '$<'
print-core-compile: ; @echo '$(subst ','\'',$(compile_core))'
print-server-compile: ; @echo '$(subst ','\'',$(compile_server)) $(version_flag)'

# ---- the install script ----

$(install_script): $(wildcard $(SQL_FILES:%=$(here)/%)) $(here)/Makefile | sql-list
	@for f in $(SQL_FILES); do echo; echo "-- $$f"; cat "$(here)/$$f" || exit 1; done >$@.tmp && mv $@.tmp $@

# One direct script for each release: its step and the later ones, and what the install script has (sql/README.md).
update_parts = $(sort $(wildcard $(here)/sql/upgrade/[0-9]*.sql))
$(update_scripts): build/queen--%--$(version).sql: $(update_steps) $(update_parts) $(install_script) $(here)/tools/update_script.awk
	@mkdir -p $(@D)
	@awk -v install=$(install_script) -v steps="$$(printf '%s\n' $(update_steps) | sed -n '/from_$*\.sql$$/,$$p' | tr '\n' ' ')" \
		-f '$(here)/tools/update_script.awk' $(update_parts) >$@.tmp && mv $@.tmp $@

sql_present = $(patsubst $(here)/%,%,$(wildcard $(here)/sql/*.sql))
sql-list:
	$(if $(filter-out $(sql_present),$(SQL_FILES)),$(error listed in SQL_FILES, but missing: $(filter-out $(sql_present),$(SQL_FILES))))
	$(if $(filter-out $(SQL_FILES),$(sql_present)),$(error in sql/, but not listed in SQL_FILES: $(filter-out $(SQL_FILES),$(sql_present))))
	@:

FORCE:
.PHONY: FORCE sql-list print-install-script print-cluster-script print-core-compile print-server-compile

endif
