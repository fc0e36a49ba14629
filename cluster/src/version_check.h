/*
 * version_check.h: the library serves only its own version of queen_cluster.
 */
#ifndef QUEEN_CLUSTER_VERSION_CHECK_H
#define QUEEN_CLUSTER_VERSION_CHECK_H

namespace queen::cluster
{

/* Called once by _PG_init. */
void version_check_init();

inline constexpr char update_hint[] = "Install the same version of queen on all servers. On each, run ALTER EXTENSION "
									  "queen UPDATE and then ALTER EXTENSION queen_cluster UPDATE.";

/*
 * Raise 55000 if queen_cluster has another version than this library, or queen a newer one. Every function that SQL
 * calls begins with this. A passed check holds until a relation is invalidated.
 */
void check_version();

/* The same test for background workers, which then stay idle. Logs the error once instead of raising it. */
bool log_other_version();

} // namespace queen::cluster

#endif
