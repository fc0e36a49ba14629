# cxx.mk: compiler and flags of what is compiled into a server. Include it after PGXS. It adds ours to CXXFLAGS, and the rules use:
#   queen_server_cppflags   the server's headers as system headers, so that strict warnings fall on our code only
#   queen_core_cppflags     no server header can be found at all: the wall around src/core

# A server may come from another machine (conda-forge's does): its compiler is not here, and ours may refuse options that are that one's.
# Ours may not be dropped: a compiler that does not know them is an error.
ifeq ($(origin CXX),file)
ifeq ($(shell command -v $(firstword $(CXX)) 2>/dev/null),)
CXX := $(firstword $(foreach cxx,g++ clang++ c++,$(if $(shell command -v $(cxx) 2>/dev/null),$(cxx))) g++)
endif
endif

# in one word, so that an option can be taken out or turned into another with its directory
queen_joined = $(subst -isystem ,-isystem,$(subst -I ,-I,$(1)))

# $(call queen_accepted,OPTIONS): those that the compiler takes; it is asked for each alone only if it refuses them together
queen_number_sign := \#
queen_accepted = $(shell takes() { echo '$(queen_number_sign)include <stdio.h>' | $(CXX) "$$@" -x c++ -fsyntax-only - >/dev/null 2>&1; }; \
	set -- $(1); if takes "$$@"; then echo "$$@"; else for option; do ! takes "$$option" || echo "$$option"; done; fi)

# gnu++20, not c++20: the server's headers use typeof. No exception can exist in a process that longjmps.
# -fno-plt: a single enqueue calls hundreds of the server's functions, and each stub on the way costs a line of the cache.
queen_cxxflags = -std=gnu++20 -fno-exceptions -fno-rtti -fno-plt -fvisibility=hidden -fvisibility-inlines-hidden \
	$(queen_warnings) $(if $(filter-out 0,$(WERROR)),-Werror)

# -Wno-register, -Wno-deprecated-volatile: the server's headers say "register", and its macros count in volatile variables. Callbacks and PG_FUNCTION_ARGS have unused parameters by nature.
queen_warnings = -Wall -Wextra -Wshadow -Wvla -Wundef -Wmissing-declarations -Wnon-virtual-dtor -Woverloaded-virtual \
	-Wimplicit-fallthrough -Wno-register -Wno-unused-parameter -Wno-missing-field-initializers \
	$(if $(queen_cxx_is_clang),$(queen_warnings_clang),-Wlogical-op -Wduplicated-cond)

# PGXS passes the options of the compiler that built the server; clang is told to ignore those that only gcc knows.
# No constructor may run at dlopen: that is the postmaster, before anything is set up.
queen_warnings_clang = -Wno-unknown-warning-option -Wno-unused-command-line-argument -Wno-cast-function-type-strict -Wno-deprecated-volatile \
	-Wglobal-constructors -Wexit-time-destructors

# asked once, and not before PGXS has said what CXX is
queen_cxx_is_clang = $(eval queen_cxx_is_clang := $(findstring clang,$(shell $(CXX) --version 2>/dev/null)))$(queen_cxx_is_clang)

# The server's -g would slow the build down, and -g1 is enough for backtraces. PG_CXXFLAGS=-g adds variables and types.
queen_server_cxxflags := $(if $(filter -g,$(PG_CXXFLAGS))$(filter CXXFLAGS=%,$(MAKEOVERRIDES)),$(CXXFLAGS),$(patsubst -g,-g1,$(CXXFLAGS)))

override CXXFLAGS := $(call queen_accepted,$(call queen_joined,$(queen_server_cxxflags))) $(queen_cxxflags)
override CPPFLAGS := $(call queen_joined,$(CPPFLAGS))

# src/core cannot see the server's pg_config.h, so it is told whether the server has assertions.
ifneq ($(shell grep -s '^.define USE_ASSERT_CHECKING' '$(includedir_server)/pg_config.h'),)
override CPPFLAGS += -DQUEEN_ASSERTIONS -UNDEBUG
endif

queen_server_cppflags = $(patsubst -I%,-isystem%,$(filter-out -I. -I./ -I$(srcdir),$(CPPFLAGS))) -idirafter $(here)/mk/include
queen_core_cppflags = $(filter-out -I% -isystem%,$(CPPFLAGS))
