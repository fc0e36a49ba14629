# Makefile: builds the program queen. It needs no server, and of the extension only its version, one header and the list of options.
#
#   make           ../build/cli/queen, its manual page and its completion
#   make install   into PREFIX, which is /usr/local (DESTDIR works); also uninstall
#   make probe     fails unless the libraries are there
#
# Variables: CXX, CXXFLAGS, CPPFLAGS, LDFLAGS, PREFIX, BUILD (where the objects go), WERROR=1 (warnings are errors),
# UNITY= (compile file by file, which is slower but needs less memory; by default each folder is compiled as one file).

PREFIX = /usr/local
BUILD = ../build/cli
UNITY = 1
PKG_CONFIG ?= pkg-config
CLI_CXXFLAGS ?= -O2
CXXFLAGS ?= $(CLI_CXXFLAGS)

packages = libpq 'libcurl >= 7.76' libcrypto 'libmicrohttpd >= 0.9.72' 'smartcols >= 2.36' 'simdjson >= 3' 'fmt >= 9'
version := $(shell sed -n "s/^default_version = '\(.*\)'$$/\1/p" ../queen.control)

library_flags := $(patsubst -I%,-isystem%,$(shell $(PKG_CONFIG) --silence-errors --cflags $(packages)))
libraries = $(shell $(PKG_CONFIG) --libs $(packages)) -lcsv
warnings = -Wall -Wextra -Wshadow -Wno-missing-field-initializers $(if $(filter-out 0,$(WERROR)),-Werror)
compile = $(CXX) -std=gnu++20 -pthread $(warnings) $(CPPFLAGS) $(CXXFLAGS) -Isrc -I$(BUILD) $(library_flags) -DQUEEN_VERSION=\"$(version)\"

sources := $(wildcard src/*.cpp src/*/*.cpp src/*/*/*.cpp)
unities := $(patsubst %/,$(BUILD)/unity/%.cpp,$(sort $(dir $(sources))))
objects := $(if $(UNITY),$(unities:.cpp=.o),$(sources:src/%.cpp=$(BUILD)/obj/%.o))

shells = bash zsh fish

all: $(BUILD)/queen $(BUILD)/queen.1 $(shells:%=$(BUILD)/completion.%)

probe:
	@$(PKG_CONFIG) --print-errors --exists $(packages)
	@printf '#include <%s>\n' csv.h kainjow/mustache.hpp rapidjson/reader.h sys/prctl.h xxhash.h | $(compile) -M -x c++ - >/dev/null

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
	@text=$$({ $(pch_text); printf '// '; { $(CXX) --version; $(pch_text) | $(compile) -M -x c++ - | xargs stat -L -c '%n %s %Y' 2>/dev/null; } | cksum; }); \
		printf '%s\n' "$$text" | cmp -s - $@ || printf '%s\n' "$$text" >$@

$(pch).gch: $(pch) $(BUILD)/flags
	$(compile) $(if $(findstring clang,$(CXX)),-fpch-instantiate-templates) -x c++-header -c -o $@ $<

$(BUILD)/obj/%.o: src/%.cpp $(BUILD)/flags | $(pch).gch
	@mkdir -p $(@D)
	$(compile) -include $(pch) -MMD -MP -c -o $@ $<

# Rewritten only when a file comes or goes.
$(unities): $(BUILD)/unity/%.cpp: FORCE
	@mkdir -p $(@D)
	@text=$$(printf '#include "%s"\n' $(patsubst src/%,%,$(sort $(wildcard $*/*.cpp)))); \
		printf '%s\n' "$$text" | cmp -s - $@ || printf '%s\n' "$$text" >$@

$(unities:.cpp=.o): %.o: %.cpp $(BUILD)/flags | $(pch).gch
	$(compile) -include $(pch) -MMD -MP -c -o $@ $<

-include $(objects:.o=.d)

# The metrics are defined once, for the exporter and for "queen metrics".
$(BUILD)/metrics.inc: ../monitoring/queen_exporter.yaml metrics.awk
	@mkdir -p $(@D)
	@awk -f metrics.awk $< >$@.tmp && mv $@.tmp $@

$(BUILD)/obj/metrics/scrape.o $(BUILD)/unity/src/metrics.o: $(BUILD)/metrics.inc

$(BUILD)/queen.1: $(BUILD)/queen
	@$< manual >$@.tmp && mv $@.tmp $@

$(BUILD)/completion.%: $(BUILD)/queen
	@$< completion $* >$@.tmp && mv $@.tmp $@

# Debian's own packages have another folder for this.
ZSH_DIR = share/zsh/site-functions
installed = bin/queen:queen share/man/man1/queen.1:queen.1 share/bash-completion/completions/queen:completion.bash \
	$(ZSH_DIR)/_queen:completion.zsh share/fish/vendor_completions.d/queen.fish:completion.fish

install: all
	@for file in $(installed); do \
		case $$file in bin/*) mode=755 ;; *) mode=644 ;; esac; \
		install -v -D -m $$mode "$(BUILD)/$${file#*:}" '$(DESTDIR)$(PREFIX)'/"$${file%:*}" || exit; \
	done

uninstall:
	@for file in $(installed); do rm -f -v '$(DESTDIR)$(PREFIX)'/"$${file%:*}" || exit; done

# for tools/tidy.sh, which runs in the top folder
print-compile: $(BUILD)/metrics.inc
	@echo $(subst -I,-Icli/,$(compile))

clean:
	rm -rf $(BUILD)

FORCE:
.PHONY: all probe install uninstall print-compile clean FORCE
