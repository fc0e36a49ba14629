/*
 * completion.cpp: the command "completion". The scripts of all shells ask the program, so that there is one set of rules.
 */
#include <algorithm>
#include <cstdio>
#include <cstdlib>

#include "base/text.h"
#include "command/command.h"

namespace queen::cli
{

namespace
{

/* Each of them quotes the answers, and offers files if there are none. */
const char *
script_of(const std::string &shell)
{
	if (shell == "bash")
		return R"sh(_queen() {
	local line=${COMP_LINE:0:COMP_POINT} words word kept
	# COMP_WORDS is also split at : and =, and the answers replace only the last such piece
	read -a words <<<"$line"
	[[ $line != *[^\\]' ' ]] || words+=('')
	read word <<<"$2"
	kept=${words[-1]%"$word"}
	COMPREPLY=()
	while IFS= read -r word; do
		printf -v word %q "${word#"$kept"}"
		COMPREPLY+=("$word")
	done < <("${1/#\~/$HOME}" completion -- "${words[@]:1}" 2>/dev/null)
}
complete -o default -F _queen queen
)sh";
	if (shell == "zsh")
		return R"sh(#compdef queen
_queen() {
	local -a found=(${(f)"$(${(Q)words[1]} completion -- "${(@Q)words[2,CURRENT]}" 2>/dev/null)"})
	compadd -a found || _files
}
if [[ $funcstack[1] == _queen ]]; then _queen; else compdef _queen queen; fi
)sh";
	if (shell == "fish")
		return R"sh(function __queen_complete
	set -l words (commandline -opc)
	set -l last (commandline -ct)
	$words[1] completion -- $words[2..] "$last" 2>/dev/null; or __fish_complete_path "$last"
end
complete -c queen -f -a '(__queen_complete)'
)sh";
	throw UsageError("unknown shell \"" + shell + "\"", "Valid shells are bash, zsh and fish.");
}

/* Nobody wants to wait long for a completion, or to be asked for a password. */
std::vector<std::string>
queues_beginning(const Arguments &typed, const std::string &prefix)
{
	ConnectionOptions options = typed.connection_options();
	std::vector<std::string> names;

	options.spans_cluster = true;
	setenv("PGCONNECT_TIMEOUT", "2", 1);

	Connection connection(options);

	connection.on_notice = [](bool, const Error &) {};
	connection.time_limit = std::chrono::seconds(2);
	for (const Row row : connection.run(
			 "SELECT queue FROM queen.describe_queues() WHERE starts_with(queue, $1) ORDER BY 1 LIMIT 1000", prefix))
		if (row[0].view() == for_terminal(row[0].view()))
			names.push_back(row[0].text());
	return names;
}

/* words: what follows the name of the program, up to the word that is being typed. */
std::vector<std::string>
candidates(std::vector<std::string> words)
{
	const std::string last = words.back();
	std::vector<Option> options = common_options();
	std::vector<std::string> found;
	const Command *command = nullptr;
	std::vector<std::string> rest = {"--help"};

	words.pop_back();
	for (size_t i = 0; i < words.size(); i++)
	{
		const auto named = std::find_if(all_commands().begin(), all_commands().end(),
										[&](const Command &known) { return words[i] == known.name; });

		if (words[i] == "--" || (takes_next_word(options, words[i]) && i + 1 == words.size()))
			return {};
		if (command == nullptr && named != all_commands().end())
		{
			command = &*named;
			options.insert(options.end(), command->options.begin(), command->options.end());
			continue;
		}
		rest.push_back(words[i]);
		if (takes_next_word(options, words[i]))
			rest.push_back(words[++i]);
	}

	if (last.starts_with('-'))
	{
		for (const Option &option : options)
			if (option.help != nullptr)
				found.push_back(std::string("--") + option.name);
	}
	else if (command == nullptr)
		for (const Command &known : all_commands())
			found.emplace_back(known.name);
	else
	{
		const Arguments typed(*command, rest);
		const std::string_view synopsis = command->operands;
		const bool has_many = synopsis.find("QUEUE...") <= 1 || synopsis.starts_with("[QUEUE]...");

		if (synopsis.find("QUEUE") <= 1 && (typed.operands.empty() || has_many))
			found = queues_beginning(typed, last);
	}
	std::erase_if(found, [&](const std::string &word) { return !word.starts_with(last); });
	return found;
}

ExitStatus
run_completion(const Arguments &arguments)
{
	if (arguments.program.empty())
	{
		if (arguments.operands.empty())
			throw UsageError("no shell is named", "Valid shells are bash, zsh and fish.");
		std::fputs(script_of(arguments.operands[0]), stdout);
		return ExitStatus::ok;
	}

	const std::vector<std::string> found = candidates(arguments.program);

	for (const std::string &word : found)
		std::puts(word.c_str());
	return found.empty() ? ExitStatus::failed : ExitStatus::ok;
}

const CommandEntry completion_entry({
	.name = "completion",
	.section = Section::other,
	.operands = "SHELL",
	.least_operands = 0,
	.most_operands = 1,
	.summary = "print a script that completes commands, options and queues",
	.description =
		"Prints the script for bash, zsh or fish. Where queen is installed, new shells load it by themselves.",
	.examples = {{"Load it into this bash", "source <(queen completion bash)"}},
	.run = run_completion,
	.takes_program = true,
});

} // namespace

} // namespace queen::cli
