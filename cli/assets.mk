# assets.mk: embeds the templates, styles and scripts of assets/ in the program. See src/ui/assets.h.

assets := $(sort $(filter-out %.md,$(wildcard assets/*.* assets/*/*.*)))
objects += $(BUILD)/obj/assets.o

# Rewritten only when a file changes, comes or goes.
$(BUILD)/assets.sums: FORCE
	@mkdir -p $(@D)
	@cksum $(assets) | cmp -s - $@ || cksum $(assets) >$@

$(BUILD)/assets.cpp: $(BUILD)/assets.sums assets.mk
	@{ echo '#include "ui/assets.h"'; \
	echo 'using namespace std::string_view_literals;'; \
	echo "const char *const queen::cli::ui::assets_version = \"$$(cksum <$< | cut -d' ' -f1)\";"; \
	echo 'const std::map<std::string_view, std::string_view> queen::cli::ui::assets = {'; \
	for file in $(assets); do \
		echo "{\"$${file#assets/}\","; od -An -v -to1 $$file | sed 's/ /\\/g; s/.*/"&"/'; echo '""sv},'; \
	done; \
	echo '};'; } >$@

$(BUILD)/obj/assets.o: $(BUILD)/assets.cpp src/ui/assets.h $(BUILD)/flags
	@mkdir -p $(@D)
	$(compile) -c -o $@ $<
