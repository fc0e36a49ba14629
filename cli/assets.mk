# assets.mk: embeds the files of assets/ (see src/ui/assets.h) and the reader of workbooks in the program.

assets := $(sort $(filter-out %.md,$(wildcard assets/*.* assets/*/*.*)))
objects += $(BUILD)/obj/assets.o

# Rewritten only when a file changes, comes or goes.
$(BUILD)/assets.sums: FORCE
	@mkdir -p $(@D)
	@cksum $(assets) | cmp -s - $@ || cksum $(assets) >$@

literal = od -An -v -to1 $(1) | sed 's/ /\\/g; s/.*/"&"/'

$(BUILD)/assets.cpp: $(BUILD)/assets.sums src/input/workbook.py assets.mk
	@{ echo '#include "ui/assets.h"'; \
	echo 'using namespace std::string_view_literals;'; \
	echo "const char *const queen::cli::ui::assets_version = \"$$(cksum <$< | cut -d' ' -f1)\";"; \
	echo 'const std::map<std::string_view, std::string_view> queen::cli::ui::assets = {'; \
	for file in $(assets); do \
		echo "{\"$${file#assets/}\","; $(call literal,$$file); echo '""sv},'; \
	done; \
	echo '};'; \
	echo '#include "input/messages.h"'; \
	echo 'const char queen::cli::workbook_script[] ='; $(call literal,src/input/workbook.py); echo ';'; } >$@

$(BUILD)/obj/assets.o: $(BUILD)/assets.cpp src/ui/assets.h $(BUILD)/flags
	@mkdir -p $(@D)
	$(compile) -c -o $@ $<
