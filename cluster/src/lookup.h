/*
 * lookup.h: the addresses of a host name, without waiting for the name service.
 *
 * Nothing interrupts getaddrinfo, and a backend should have no threads, so a child process calls it. None of these raise.
 */
#ifndef QUEEN_CLUSTER_LOOKUP_H
#define QUEEN_CLUSTER_LOOKUP_H

#include "server/pg.h"

namespace queen::cluster
{

inline constexpr int address_size = 64;

struct Addresses
{
	int count;
	char items[32][address_size];
	char error[128]; /* if there are none */
};

struct Lookup
{
	pid_t child; /* 0 unless it is running */
	int socket;	 /* becomes readable when it has ended */
	Addresses found;
};

/* Is this a name, and neither an address nor the directory of a socket? */
bool needs_lookup(const char *host);

void lookup_start(Lookup *lookup, const char *host);

/* Returns whether it has ended. */
bool lookup_poll(Lookup *lookup);

void lookup_cancel(Lookup *lookup);

} // namespace queen::cluster

#endif
