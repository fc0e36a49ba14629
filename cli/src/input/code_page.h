/*
 * code_page.h: recognizing the code page of a table that is not in Unicode. A wrong guess would garble names silently,
 * so there is none without clear evidence.
 */
#ifndef QUEEN_CLI_INPUT_CODE_PAGE_H
#define QUEEN_CLI_INPUT_CODE_PAGE_H

#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace queen::cli
{

class CodePage
{
  public:
	/* As iconv calls it. */
	explicit CodePage(std::string encoding);

	/* Nothing if the text leaves a doubt. */
	static std::optional<CodePage> recognize(std::string_view text);

	/* The text in UTF-8, unless it has a byte that the code page lacks. */
	std::optional<std::string> convert(std::string_view text) const;

	/* Does this line agree with what was recognized? */
	bool fits(std::string_view line) const;

	std::string name;

  private:
	std::shared_ptr<void> converter_;
	bool is_known_language_ = true;
};

/* The best guess, however weak, for a hint. */
std::string likely_encoding(std::string_view text);

} // namespace queen::cli

#endif
