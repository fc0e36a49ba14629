/*
 * shell.cpp: commands for people to paste into a shell. See shell.h.
 */
#include "output/shell.h"

#include <algorithm>

namespace queen::cli
{

namespace
{

std::string
shell_word(const std::string &word)
{
	static constexpr const char *plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.:/@=";
	std::string quoted = "'";

	if (word.find_first_not_of(plain) == std::string::npos)
		return word;
	for (const char byte : word)
		quoted += byte == '\'' ? "'\\''" : std::string(1, byte);
	return quoted + "'";
}

std::string
shell_words(const std::vector<std::string> &words)
{
	std::string text;

	for (const std::string &word : words)
		text += " " + shell_word(word);
	return text;
}

} // namespace

std::string
shell_command(const char *name, const std::vector<std::string> &operands, const std::vector<std::string> &options)
{
	const std::string start = std::string("queen ") + name;

	if (std::ranges::any_of(operands, [](const std::string &operand) { return operand.starts_with('-'); }))
		return start + shell_words(options) + " --" + shell_words(operands);
	return start + shell_words(operands) + shell_words(options);
}

} // namespace queen::cli
