/*
 * endpoint.h: a handler that posts each message to a URL.
 */
#ifndef QUEEN_CLI_WORKER_ENDPOINT_H
#define QUEEN_CLI_WORKER_ENDPOINT_H

#include "worker/lease.h"

namespace queen::cli
{

struct EndpointOptions
{
	std::string url;
	std::vector<std::string> headers; /* "Name: value" */
	OptionalText secrets;			  /* as signing_keys takes them */
	OptionalText needs;				  /* where the results of needed jobs go: header, body or none */
};

/* Throws UsageError, which never quotes an option: any of them may hold a credential. Call it before any thread starts. */
HandlerFactory endpoint_handlers(const EndpointOptions &options);

} // namespace queen::cli

#endif
