/*
 * scrape.h: the statistics of a database in Prometheus' text format.
 */
#ifndef QUEEN_CLI_METRICS_SCRAPE_H
#define QUEEN_CLI_METRICS_SCRAPE_H

#include "db/connection.h"

namespace queen::cli
{

struct Scrape
{
	std::string text;
	std::vector<Error> failures; /* of the queries whose metrics it lacks */
};

/* Throws if no query succeeds. */
Scrape scrape_metrics(Connection &connection, bool with_causes);

} // namespace queen::cli

#endif
