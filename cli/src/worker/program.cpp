/*
 * program.cpp: runs a program for each message. See program.h.
 *
 * Each run is a session of its own, so that its children can be killed with it and Ctrl-C reaches only the worker.
 * Its input is a file in memory and not a pipe: it need not read it, and never sees half a message.
 */
#include "worker/program.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <sysexits.h>

#include <fmt/format.h>

#include <array>
#include <csignal>
#include <cstring>

#include "base/error.h"
#include "base/signals.h"
#include "base/text.h"
#include "worker/error_text.h"
#include "worker/guard.h"
#include "worker/results.h"

namespace queen::cli
{

namespace
{

/* Linux refuses to start a program with a variable of 128 kB. */
constexpr size_t longest_variable = 64 * 1024;

constexpr size_t most_output = 10 * 1024 * 1024;
constexpr size_t chunk_size = 64 * 1024;

constexpr std::string_view progress_prefix = "queen-progress:";

/* What all runs share. */
struct Program
{
	std::string path;
	std::vector<std::string> words;
	Log &log;
	rlimit file_limit = {}; /* as the worker got it */
	Guard guard;
};

std::string
path_of(const std::string &name)
{
	const char *variable = std::getenv("PATH");
	const std::string directories = variable != nullptr ? variable : "/usr/bin:/bin";
	const bool has_directory = name.find('/') != std::string::npos;
	const auto can_run = [](const std::string &path) {
		struct stat file = {};

		if (stat(path.c_str(), &file) != 0)
			return false;
		errno = EISDIR;
		return !S_ISDIR(file.st_mode) && access(path.c_str(), X_OK) == 0;
	};

	if (has_directory && can_run(name))
		return name;
	if (has_directory)
		throw Error(fmt::format("could not start \"{}\": {}", name, std::strerror(errno)));
	for (size_t at = 0, end = 0; at <= directories.size(); at = end + 1)
	{
		end = std::min(directories.find(':', at), directories.size());

		std::string path = (end > at ? directories.substr(at, end - at) : ".") + "/" + name;

		if (can_run(path))
			return path;
	}
	throw Error(fmt::format("could not start \"{}\": there is no such program in PATH", name),
				can_run(name)
					? fmt::format("For the one in this directory, write ./{}.", name)
					: "Give a program and its arguments as separate words. For a shell command, use sh -c 'COMMAND'.");
}

/* The worker's own, in which no variable is left over from another message. */
std::vector<std::string>
environment_for(const Delivery &delivery)
{
	const bool headers_fit = delivery.headers.size() <= longest_variable;
	const std::pair<std::string_view, std::string_view> ours[] = {
		{"QUEEN_QUEUE=", delivery.queue},
		{"QUEEN_MESSAGE_ID=", delivery.message_id},
		{"QUEEN_IDEMPOTENCY_KEY=", delivery.idempotency_key},
		{"QUEEN_ATTEMPT=", delivery.attempt},
		{"QUEEN_CONTENT_TYPE=", delivery.content_type()},
		{"QUEEN_TYPE=", delivery.type},
		{"QUEEN_KEY=", delivery.key},
		{"QUEEN_GROUP=", delivery.group},
		{"QUEEN_PARTITION=", delivery.partition},
		{"QUEEN_OFFSET=", delivery.offset},
		{"QUEEN_HEADERS=", headers_fit ? std::string_view(delivery.headers) : ""},
		{"QUEEN_HEADERS_FILE=", headers_fit ? "" : "/dev/fd/3"},
		{"QUEEN_NEEDS_FILE=", delivery.needs.empty() ? "" : "/dev/fd/4"},
		{"QUEEN_TRACEPARENT=", delivery.traceparent},
		{"QUEEN_TRACESTATE=", delivery.tracestate},
		{"TRACEPARENT=", delivery.traceparent},
		{"TRACESTATE=", delivery.tracestate},
	};
	std::vector<std::string> variables;

	for (char **inherited = environ; *inherited != nullptr; inherited++)
	{
		const std::string_view variable = *inherited;

		if (std::none_of(ours, std::end(ours), [&](const auto &our) { return variable.starts_with(our.first); }))
			variables.emplace_back(variable);
	}
	for (const auto &[name, value] : ours)
		if (!value.empty())
			variables.emplace_back(name) += value;
	return variables;
}

std::vector<char *>
pointers_to(std::vector<std::string> &texts)
{
	std::vector<char *> pointers(texts.size() + 1);

	std::transform(texts.begin(), texts.end(), pointers.begin(), [](std::string &text) { return text.data(); });
	return pointers;
}

Descriptor
file_with(std::initializer_list<std::string_view> parts)
{
	Descriptor file(checked(memfd_create("message", MFD_CLOEXEC), "could not create a file in memory"));

	for (std::string_view part : parts)
		while (!part.empty())
			part.remove_prefix(
				checked(static_cast<int>(write(file.get(), part.data(), part.size())), "could not store the message"));
	lseek(file.get(), 0, SEEK_SET);
	return file;
}

/* A pipe from the program, whose lines are passed on to the worker's standard error, or else to its progress. */
class Output
{
  public:
	Output(Log &log, size_t kept, ProgressRelay *progress = nullptr) : log_(log), kept_(kept), progress_(progress)
	{
		int ends[2];

		checked(pipe2(ends, O_CLOEXEC), "could not create a pipe");
		reader.reset(ends[0]);
		writer.reset(ends[1]);
		fcntl(reader.get(), F_SETFL, O_NONBLOCK);
	}

	/* Returns false if there was nothing to read. */
	bool
	read_some()
	{
		char chunk[chunk_size];
		const ssize_t size = reader.get() >= 0 ? read(reader.get(), chunk, sizeof(chunk)) : 0;

		if (size == 0)
			reader.reset();
		if (size <= 0)
			return false;
		if (progress_ == nullptr)
			add({chunk, static_cast<size_t>(size)});
		else
		{
			unsorted_.append(chunk, size);
			sort_lines(false);
		}
		return true;
	}

	/* Reads no more than the largest pipe holds, because a process that has left the group may write forever. */
	void
	finish()
	{
		for (int chunks = 0; chunks < 16 && read_some(); chunks++)
			;
		sort_lines(true);
		if (!unshown_.empty())
			show((unshown_ += '\n').size());
	}

	std::string
	quoted() const
	{
		return quote_error_output(tail_);
	}

	/* All of the output, or at least as much of its end as is kept. */
	std::string_view
	tail() const
	{
		return tail_;
	}

	Descriptor reader;
	Descriptor writer;

  private:
	/* An unfinished line waits for its end, unless it is long. */
	void
	sort_lines(bool is_at_end)
	{
		std::string_view rest = unsorted_;
		std::string others;

		while (!rest.empty() && (is_at_end || rest.size() > chunk_size || rest.find('\n') != rest.npos))
		{
			const std::string_view line = rest.substr(0, std::min(rest.find('\n'), rest.size()) + 1);

			if (!is_within_line_)
				is_progress_ = line.starts_with(progress_prefix);
			if (!is_within_line_ && is_progress_)
				progress_->note(without_blanks(line.substr(progress_prefix.size())));
			if (!is_progress_)
				others += line;
			is_within_line_ = !line.ends_with('\n');
			rest.remove_prefix(line.size());
		}
		unsorted_.erase(0, unsorted_.size() - rest.size());
		if (!others.empty())
			add(others);
	}

	void
	add(std::string_view text)
	{
		tail_ += text;
		if (tail_.size() > 2 * kept_)
			tail_.erase(0, tail_.size() - kept_);
		if (total_ > most_output)
			return;
		total_ += text.size();
		unshown_ += text;
		if (total_ > most_output)
			unshown_ += "\nqueen: warning: the rest of this program's output is left out\n";
		show(unshown_.size() > chunk_size ? unshown_.size() : unshown_.rfind('\n') + 1);
	}

	void
	show(size_t size)
	{
		log_.relay(for_terminal(std::string_view(unshown_).substr(0, size), true));
		unshown_.erase(0, size);
	}

	Log &log_;
	const size_t kept_;
	ProgressRelay *const progress_;
	std::string unsorted_;
	bool is_within_line_ = false;
	bool is_progress_ = false; /* that line */
	std::string tail_;
	std::string unshown_;
	size_t total_ = 0;
};

/* All that the child needs, because it may not allocate. */
struct Launch
{
	const Program &program;
	std::vector<char *> arguments;
	std::vector<char *> variables;
	std::array<int, 5> descriptors; /* become 0 to 4; the last two may be -1 */
	Clock::time_point deadline;
	volatile int error = 0;
};

[[noreturn]] void
become_program(Launch &launch)
{
	sigset_t none;

	setsid();
	prctl(PR_SET_PDEATHSIG, SIGKILL); /* in case the guard is killed together with the worker */
	if (launch.program.guard.watch(getpid(), launch.deadline))
	{
		int count = 0;

		for (const int descriptor : launch.descriptors)
			if (descriptor >= 0)
				dup2(descriptor, count++);
			else
				close(count++);
		closefrom(count);
		setrlimit(RLIMIT_NOFILE, &launch.program.file_limit);
		for (const int number : {SIGINT, SIGTERM, SIGPIPE})
			std::signal(number, SIG_DFL);
		sigemptyset(&none);
		sigprocmask(SIG_SETMASK, &none, nullptr);
		/* the worker may have been suspended since it last looked, and the guard would kill only after the start */
		if (Clock::now() >= launch.deadline)
			kill(getpid(), SIGKILL);
		execve(launch.program.path.c_str(), launch.arguments.data(), launch.variables.data());
	}
	launch.error = errno;
	_exit(EX_OSERR);
}

/* posix_spawn cannot tell the guard before the program runs, and fork would copy the page tables of all messages. */
[[gnu::noinline]] pid_t
start(Launch &launch)
{
	sigset_t all;
	sigset_t before;

	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before);

	const pid_t pid = vfork(); // NOLINT(clang-analyzer-security.insecureAPI.vfork)

	if (pid == 0)
		become_program(launch); // NOLINT(clang-analyzer-unix.Vfork)
	pthread_sigmask(SIG_SETMASK, &before, nullptr);
	return checked(pid, "could not start a process");
}

/* Leaves the process to be reaped, so that its number still names its group. */
bool
has_ended(pid_t pid)
{
	siginfo_t info = {};

	return waitid(P_PID, pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0 || info.si_pid != 0;
}

class Run
{
  public:
	Run(Program &program, const Lease &lease)
		: program_(program), lease_(lease), output_(program.log, lease.delivery.wants_result ? longest_result + 1 : 0),
		  errors_(program.log, searched_error_output, &lease.progress)
	{
	}

	~Run()
	{
		reap();
	}

	Verdict
	perform(const Bell &bell)
	{
		if (const int error = launch(); error != 0)
			return refusal(error);

		const std::optional<Verdict> imposed = supervise(bell);
		const int status = reap();

		output_.finish();
		errors_.finish();
		/* a program may exit with 0 on SIGTERM without having done its work */
		if (imposed)
			return {imposed->kind, imposed->error + (imposed->kind == Verdict::failed ? errors_.quoted() : "")};
		return WIFEXITED(status) ? after_exit(WEXITSTATUS(status)) : after_signal(WTERMSIG(status));
	}

  private:
	/* Returns the error of execve, or 0. */
	int
	launch()
	{
		const Delivery &delivery = lease_.delivery;
		std::vector<std::string> variables = environment_for(delivery);
		const Descriptor input = file_with({delivery.body, delivery.is_json ? "\n" : ""});
		const Descriptor headers =
			delivery.headers.size() > longest_variable ? file_with({delivery.headers}) : Descriptor();
		const Descriptor needs = delivery.needs.empty() ? Descriptor() : file_with({delivery.needs, "\n"});
		Launch child = {program_,
						pointers_to(program_.words),
						pointers_to(variables),
						{input.get(), output_.writer.get(), errors_.writer.get(), headers.get(), needs.get()},
						lease_.held_until};

		guarded_until_ = child.deadline;
		pid_ = start(child);
		output_.writer.reset();
		errors_.writer.reset();
		return child.error;
	}

	Verdict
	refusal(int error) const
	{
		const bool may_pass = error == EAGAIN || error == ENOMEM || error == ENFILE || error == ETXTBSY;
		const char *cause = error == EPIPE	   ? "the process \"queen guard\" has been killed"
							: error == ENOEXEC ? "it is neither a binary nor a script that begins with #!"
							: error == ENOENT  ? "it does not exist, or the interpreter in its first line does not"
											   : std::strerror(error);

		return {may_pass ? Verdict::unavailable : Verdict::broken,
				fmt::format("could not start \"{}\": {}", program_.path, cause)};
	}

	/* Wait for the program to end. Returns a verdict if the worker has ended it. */
	std::optional<Verdict>
	supervise(const Bell &bell)
	{
		const Descriptor process(static_cast<int>(syscall(SYS_pidfd_open, pid_, 0)));
		const Milliseconds timeout = lease_.delivery.time_limit;
		Clock::time_point signal_at = timeout.count() > 0 ? Clock::now() + timeout : never;
		std::optional<Verdict> imposed;

		while (!has_ended(pid_))
		{
			const Clock::time_point now = Clock::now();
			const Clock::time_point held_until = lease_.held_until;
			const char *interruption = lease_.interruption;

			if (now >= held_until || (imposed && now >= signal_at))
				return imposed.value_or(Verdict{Verdict::interrupted, interruption ? interruption : lease_ran_out});
			if (!imposed && (interruption != nullptr || now >= signal_at))
			{
				imposed = interruption != nullptr ? Verdict{Verdict::interrupted, interruption} : timed_out(timeout);
				kill(-pid_, SIGTERM);
				signal_at = now + kill_delay;
			}
			if (std::exchange(guarded_until_, held_until) != held_until)
				program_.guard.watch(pid_, held_until);

			/* the program then waits at its full pipe, and can still be ended */
			const bool is_congested = program_.log.is_relay_congested();
			pollfd ready[] = {{bell.get(), POLLIN, 0},
							  {is_congested ? -1 : output_.reader.get(), POLLIN, 0},
							  {is_congested ? -1 : errors_.reader.get(), POLLIN, 0},
							  {process.get(), POLLIN, 0}};

			/* some containers forbid pidfd_open */
			poll(ready, std::size(ready),
				 process.get() < 0 ? 5
				 : is_congested	   ? 50
								   : milliseconds_until(std::min(held_until, signal_at)));
			if (ready[0].revents != 0)
				bell.clear();
			if (ready[1].revents != 0)
				output_.read_some();
			if (ready[2].revents != 0)
				errors_.read_some();
		}
		return imposed;
	}

	/* Kill whatever is left of the group, and return the program's wait status. */
	int
	reap()
	{
		const pid_t pid = std::exchange(pid_, 0);
		int status = W_EXITCODE(EX_OSERR, 0);

		if (pid == 0)
			return status;
		kill(-pid, SIGKILL);
		program_.guard.forget(pid);
		TEMP_FAILURE_RETRY(waitpid(pid, &status, 0));
		/* as process 1 of a container, the worker inherits the orphans */
		while (getpid() == 1 && waitpid(-pid, nullptr, 0) > 0)
			;
		return status;
	}

	Verdict
	after_exit(int status)
	{
		if (status == 0)
			return completed_with(lease_.delivery, answer_in(output_.tail()));

		const std::string error = fmt::format("exit status {}{}", status, errors_.quoted());

		/* so say env, shells and the dynamic linker */
		if (status == 126 || status == 127)
			return {Verdict::missing, error};
		return {status == EX_DATAERR ? Verdict::hopeless : Verdict::failed, error};
	}

	Verdict
	after_signal(int number) const
	{
		if (number == SIGKILL && Clock::now() >= guarded_until_)
			return {Verdict::interrupted, lease_ran_out};
		/* a service manager may signal all processes of the service */
		return {number == SIGTERM && stop_requested() ? Verdict::interrupted : Verdict::failed,
				fmt::format("terminated by signal {} ({}){}", number, strsignal(number), errors_.quoted())};
	}

	Program &program_;
	const Lease &lease_;
	Output output_;
	Output errors_;
	pid_t pid_ = 0;
	Clock::time_point guarded_until_;
};

class ProgramHandler : public Handler
{
  public:
	explicit ProgramHandler(std::shared_ptr<Program> program) : program_(std::move(program))
	{
	}

	Verdict
	handle(const Lease &lease, const Bell &bell) override
	{
		return Run(*program_, lease).perform(bell);
	}

  private:
	std::shared_ptr<Program> program_;
};

} // namespace

HandlerFactory
program_handlers(std::vector<std::string> words, Log &log)
{
	const std::shared_ptr<Program> program(new Program{path_of(words.at(0)), std::move(words), log});

	getrlimit(RLIMIT_NOFILE, &program->file_limit);
	return [program] { return std::make_unique<ProgramHandler>(program); };
}

} // namespace queen::cli
