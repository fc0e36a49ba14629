/*
 * assets.h: the files of cli/assets, which assets.mk embeds in the program.
 */
#ifndef QUEEN_CLI_UI_ASSETS_H
#define QUEEN_CLI_UI_ASSETS_H

#include <map>
#include <string_view>

namespace queen::cli::ui
{

/* By their paths there, such as "pages/login.html". */
extern const std::map<std::string_view, std::string_view> assets;

/* Changes with any of them. */
extern const char *const assets_version;

} // namespace queen::cli::ui

#endif
