/*
 * lookup.cpp: see lookup.h. Never raises. No locks. Runs in backends and workers.
 */
#include "lookup.h"

#include <netdb.h>
#include <sys/wait.h>
#include <unistd.h>

#include "node_list.h"

namespace queen::cluster
{

namespace
{

Addresses
resolve(const char *host, int flags)
{
	Addresses found = {};
	addrinfo wanted = {};
	addrinfo *list = nullptr;

	wanted.ai_flags = flags;
	wanted.ai_socktype = SOCK_STREAM;
	if (const int code = getaddrinfo(host, nullptr, &wanted, &list); code != 0)
	{
		strlcpy(found.error, gai_strerror(code), sizeof(found.error));
		return found;
	}
	for (const addrinfo *at = list; at != nullptr && found.count < (int) lengthof(found.items); at = at->ai_next)
		if (getnameinfo(at->ai_addr, at->ai_addrlen, found.items[found.count], address_size, nullptr, 0,
						NI_NUMERICHOST) == 0)
			found.count++;
	freeaddrinfo(list);
	return found;
}

[[noreturn]] void
run_child(const char *host, int socket)
{
	/* a connection that the parent closes must not stay open here */
	for (int file = STDERR_FILENO + 1; file < descriptor_limit(); file++)
		if (file != socket)
			(void) close(file);

	const Addresses found = resolve(host, 0);

	(void) send(socket, &found, sizeof(found), 0);
	_exit(0);
}

} // namespace

bool
needs_lookup(const char *host)
{
	return host[0] != '\0' && host[0] != '/' && host[0] != '@' && resolve(host, AI_NUMERICHOST).count == 0;
}

void
lookup_start(Lookup *lookup, const char *host)
{
	int ends[2];
	sigset_t all;
	sigset_t before;

	Assert(lookup->child == 0);
	*lookup = {};
	if (socketpair(AF_UNIX, SOCK_STREAM, 0, ends) != 0)
	{
		snprintf(lookup->found.error, sizeof(lookup->found.error), "could not create a socket: %m");
		return;
	}
	/* the server's signal handlers must never run in the child */
	(void) sigfillset(&all);
	(void) sigprocmask(SIG_BLOCK, &all, &before);

	const pid_t child = fork();

	if (child == 0)
		run_child(host, ends[1]);
	if (child < 0)
	{
		snprintf(lookup->found.error, sizeof(lookup->found.error), "could not fork: %m");
		(void) close(ends[0]);
	}
	else
		*lookup = {child, ends[0]};
	(void) close(ends[1]);
	(void) sigprocmask(SIG_SETMASK, &before, nullptr);
}

bool
lookup_poll(Lookup *lookup)
{
	pollfd answer = {lookup->socket, POLLIN, 0};

	if (lookup->child == 0)
		return true;
	if (poll(&answer, 1, 0) <= 0)
		return false;
	if (recv(lookup->socket, &lookup->found, sizeof(lookup->found), MSG_WAITALL) != sizeof(lookup->found))
		lookup->found = {0, {}, "the lookup was interrupted"};
	lookup_cancel(lookup);
	return true;
}

void
lookup_cancel(Lookup *lookup)
{
	if (lookup->child == 0)
		return;
	(void) kill(lookup->child, SIGKILL);
	while (waitpid(lookup->child, nullptr, 0) < 0 && errno == EINTR)
	{
	}
	(void) close(lookup->socket);
	lookup->child = 0;
}

} // namespace queen::cluster
