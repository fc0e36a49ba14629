# Makefile: builds the program queen. It needs no server, and nothing of the extension but its version.
#
#   make           ../build/cli/queen
#   make install   into PREFIX, which is /usr/local (DESTDIR works)
#
# Variables: CXX, CXXFLAGS, CPPFLAGS, LDFLAGS, PREFIX, BUILD (where the objects go), WERROR=1 (warnings are errors).

PREFIX = /usr/local
BUILD = ../build/cli
PKG_CONFIG ?= pkg-config
CLI_CXXFLAGS ?= -O2
CXXFLAGS ?= $(CLI_CXXFLAGS)

packages = libpq libcurl libcrypto libarchive simdjson cpp-httplib fmt
version := $(shell sed -n "s/^default_version = '\(.*\)'$$/\1/p" ../queen.control)

library_flags := $(patsubst -I%,-isystem%,$(shell $(PKG_CONFIG) --silence-errors --cflags $(packages)))
libraries = $(shell $(PKG_CONFIG) --libs $(packages)) -lcsv
warnings = -Wall -Wextra -Wshadow -Wno-missing-field-initializers $(if $(filter-out 0,$(WERROR)),-Werror)
compile = $(CXX) -std=gnu++20 -pthread $(warnings) $(CPPFLAGS) $(CXXFLAGS) -Isrc $(library_flags) -DQUEEN_VERSION=\"$(version)\"

objects := $(patsubst src/%.cpp,$(BUILD)/obj/%.o,$(wildcard src/*.cpp src/*/*.cpp src/*/*/*.cpp))

all: $(BUILD)/queen

-include assets.mk

$(BUILD)/queen: $(objects)
	$(CXX) -pthread $(CXXFLAGS) $(LDFLAGS) -Wl,--as-needed -o $@ $^ $(libraries)

# Rewritten only when the command changes, so that another compiler never meets old objects.
$(BUILD)/flags: FORCE
	@mkdir -p $(@D)
	@echo '$(compile)' | cmp -s - $@ || echo '$(compile)' >$@

# Parsing these headers is most of the work for each file, so they are precompiled.
pch = $(BUILD)/precompiled.h
pch_text = printf '\#include <%s>\n' algorithm chrono functional map memory mutex optional set string thread vector fmt/format.h

# Rewritten when the compiler or any header changes. Times of files do not tell: packages install theirs with old ones.
$(pch): FORCE
	@mkdir -p $(@D)
	@{ $(pch_text); printf '// '; { $(CXX) --version; $(pch_text) | $(compile) -M -x c++ - | xargs ls -lL 2>/dev/null; } | cksum; } >$@.new
	@cmp -s $@.new $@ || mv $@.new $@

$(pch).gch: $(pch) $(BUILD)/flags
	$(compile) -x c++-header -c -o $@ $<

$(BUILD)/obj/%.o: src/%.cpp $(BUILD)/flags | $(pch).gch
	@mkdir -p $(@D)
	$(compile) -include $(pch) -MMD -MP -c -o $@ $<

-include $(objects:.o=.d)

install: all
	install -D -m 755 $(BUILD)/queen '$(DESTDIR)$(PREFIX)/bin/queen'

clean:
	rm -rf $(BUILD)

FORCE:
.PHONY: all install clean FORCE
