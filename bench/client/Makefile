# The client of bench/speed.sh, founding.sh and long_run.sh. pgbench cannot send binary arrays, nor messages that all differ.

PG_CONFIG ?= pg_config
program := ../../build/bench-client

$(program): $(wildcard *.cpp *.h) Makefile
	@mkdir -p $(@D)
	$(CXX) -std=gnu++20 -O2 -Wall -Wextra -Wshadow $(if $(WERROR),-Werror) -pthread -isystem /usr/include/postgresql \
		-isystem $(shell $(PG_CONFIG) --includedir) -o $@ $(filter %.cpp,$^) -lpq
