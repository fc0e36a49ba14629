# Unit tests of src/core with Google Test, and the fuzz target. Nothing of PostgreSQL is needed.
#
#   make -C test/unit check          build and run; also looks at the symbols that the core needs
#   make -C test/unit check-asan     with AddressSanitizer and UndefinedBehaviorSanitizer
#   make -C test/unit check-tsan     with ThreadSanitizer
#   make -C test/unit check-symbols  the core's objects need libzstd, liblz4 and the C library's memory functions and assert, nothing else
#   make -C test/unit fuzz           clang only; runs for SECONDS (30) on a copy of test/fuzz/corpus
#   make -C test/unit corpus         writes the seeds of test/fuzz/corpus again
#
# Variables: CXX (g++ or clang++), BUILD (where everything goes; default build/unit), WERROR=1, FILTER (gtest's filter),
# TIERS="quick more" (only the files of these tiers), MODELS=no (without the tier long, which has the tests against models).

# relative, because make has no way to name a path with a blank in it: run it as "make -C test/unit"
root := ../..
BUILD ?= $(root)/build/unit
SECONDS ?= 30
FILTER ?= *
FUZZ_CXX ?= $(if $(findstring clang,$(CXX)),$(CXX),clang++)
NM ?= nm

warnings := -Wall -Wextra -Wshadow -Wconversion -Wsign-conversion -Wvla -Wundef -Wmissing-declarations \
	$(if $(filter-out 0,$(WERROR)),-Werror)
common := -std=gnu++20 -g -DQUEEN_ASSERTIONS -I$(root)/src -I$(root)/test/fuzz -pthread $(warnings)
core_only := -fno-exceptions -fno-rtti -fvisibility=hidden -fPIC

flags_plain := -O2 -g1
flags_asan := -O1 -fno-omit-frame-pointer -fsanitize=address,undefined -fno-sanitize-recover=all
flags_tsan := -O1 -fsanitize=thread
flags_fuzz := -O2 -fno-omit-frame-pointer -fsanitize=fuzzer-no-link,address,undefined -fno-sanitize-recover=all

core := $(patsubst $(root)/src/core/%,%,$(wildcard $(root)/src/core/*.cpp))
core_folders := $(patsubst $(root)/src/core/%/,%,$(sort $(dir $(wildcard $(root)/src/core/*/*.cpp))))

# A file without a tier supports other tests; the quick ones need only support.cpp.
TIERS ?= quick more $(if $(filter no,$(MODELS)),,long)
tests := $(sort $(shell grep -L '^// tier: ' *.cpp; grep -lx $(foreach tier,$(TIERS),-e '// tier: $(tier)') *.cpp))
program := $(subst $() ,-,$(strip unit $(TIERS)))

ifeq ($(strip $(TIERS)),quick)
tests := $(filter support.cpp %_test.cpp,$(tests))
endif

# ThreadSanitizer has nothing to say of a test without threads.
ifeq ($(kind),tsan)
tests := $(filter-out %_test.cpp hotlist_model_%,$(tests)) $(shell grep -l std::thread $(filter %_test.cpp,$(tests)))
endif

# Objects of each kind and compiler have a directory of their own, so they never mix.
kind_dir = $(BUILD)/$(1)-$(notdir $(firstword $(if $(filter fuzz,$(1)),$(FUZZ_CXX),$(CXX))))

this := $(MAKE) --no-print-directory -f Makefile

check:
	+@$(this) symbols run kind=plain
check-asan check-tsan: check-%:
	+@$(this) run kind=$*
check-symbols:
	+@$(this) symbols kind=plain

ifdef kind
dir := $(call kind_dir,$(kind))
compiler := $(if $(filter fuzz,$(kind)),$(FUZZ_CXX),$(CXX))
core_objects := $(core:%.cpp=$(dir)/core/%.o) $(core_folders:%=$(dir)/core/%.unity.o)
test_objects := $(tests:%.cpp=$(dir)/test/%.o) $(dir)/fuzz/segment_harness.o
fuzz_objects := $(dir)/fuzz/segment_fuzz.o $(dir)/fuzz/segment_harness.o

build: $(dir)/$(program)

run: build
	QUEEN_CORPUS=$(root)/test/fuzz/corpus $(dir)/$(program) --gtest_brief=1 --gtest_filter='$(FILTER)'

$(dir)/$(program): $(core_objects) $(test_objects)
	$(compiler) $(flags_$(kind)) -pthread -o $@ $^ -lgtest -lgtest_main -lzstd -llz4

$(dir)/fuzzer: $(core_objects) $(fuzz_objects)
	$(compiler) $(flags_fuzz) -fsanitize=fuzzer -o $@ $^ -lzstd -llz4

$(dir)/make_corpus: $(core_objects) $(dir)/fuzz/make_corpus.o
	$(compiler) $(flags_$(kind)) -o $@ $^ -lzstd -llz4

$(dir)/core/%.o: $(root)/src/core/%.cpp $(root)/test/unit/Makefile
	@mkdir -p $(@D)
	$(compiler) $(common) $(core_only) $(flags_$(kind)) -MMD -MP -c -o $@ $<

# a folder as one file, as in the main Makefile
$(dir)/core/%.unity.o: $(root)/src/core/% $(root)/test/unit/Makefile
	@mkdir -p $(@D)
	@printf '#include "core/$*/%s"\n' $(notdir $(sort $(wildcard $</*.cpp))) >$(@:.o=.cpp)
	$(compiler) $(common) $(core_only) $(flags_$(kind)) -MMD -MP -c -o $@ $(@:.o=.cpp)

# Compiling the tests takes far longer than running them, except for the hot-list's model.
compile_test = $(compiler) $(common) $(flags_$(kind)) -g1 $(if $(filter plain,$(kind)),-Og,-O0)
pch := $(dir)/test/precompiled.h

headers = printf '\#include <%s>\n' gtest/gtest.h algorithm random thread

# with a checksum, as in the main Makefile
$(pch): FORCE
	@mkdir -p $(@D)
	@text=$$({ $(headers); printf '// '; { $(compiler) --version; $(headers) | $(compile_test) -E -P -dD -x c++ -; } | cksum; }); \
		printf '%s\n' "$$text" | cmp -s - $@ || printf '%s\n' "$$text" >$@
FORCE:

$(pch).gch: $(pch) $(root)/test/unit/Makefile
	$(compile_test) -x c++-header -c -o $@ $<

$(dir)/test/%.o: $(root)/test/unit/%.cpp $(pch).gch
	$(compile_test) $(if $(filter hotlist_model_% hotlist_consistency,$*),-O1,-include $(pch)) -MMD -MP -c -o $@ $<

$(dir)/fuzz/%.o: $(root)/test/fuzz/%.cpp $(root)/test/unit/Makefile
	@mkdir -p $(@D)
	$(compiler) $(common) $(flags_$(kind)) -MMD -MP -c -o $@ $<

# What the core may need from others; anything else, libstdc++ first, is an error.
allowed := _ZNK?5queen4core|ZSTD_|LZ4_|mem(cpy|move|set|cmp|chr)$$|_GLOBAL_OFFSET_TABLE_$$|__stack_chk_fail$$|__assert_fail$$

symbols: $(core_objects)
	@$(NM) -u $^ | sed -n 's/^ *U //p' | sort -u | grep -vE '^($(allowed))' >$(dir)/symbols; \
		[ ! -s $(dir)/symbols ] || { echo "src/core must not need:"; cat $(dir)/symbols; exit 1; }

-include $(wildcard $(dir)/*/*.d $(dir)/*/*/*.d)
endif

# New inputs go to the copy; the fuzzer leaves a crashing input there too and names it.
fuzz:
	+@$(this) $(call kind_dir,fuzz)/fuzzer kind=fuzz
	@mkdir -p $(BUILD)/fuzz-corpus
	$(call kind_dir,fuzz)/fuzzer -max_total_time=$(SECONDS) -max_len=4096 -print_final_stats=1 -verbosity=0 \
		-artifact_prefix=$(BUILD)/fuzz-corpus/ $(BUILD)/fuzz-corpus $(root)/test/fuzz/corpus

corpus:
	+@$(this) $(call kind_dir,plain)/make_corpus kind=plain
	$(call kind_dir,plain)/make_corpus $(root)/test/fuzz/corpus

.PHONY: check check-asan check-tsan check-symbols fuzz corpus build run symbols
.DEFAULT_GOAL := check
