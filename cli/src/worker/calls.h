/*
 * calls.h: the worker's SQL, which hides how the two kinds of queue differ. Each call is a transaction of its own.
 */
#ifndef QUEEN_CLI_WORKER_CALLS_H
#define QUEEN_CLI_WORKER_CALLS_H

#include "db/connection.h"
#include "worker/task.h"

namespace queen::cli
{

enum class QueueKind
{
	unknown, /* it does not exist yet */
	log,
	work,
};

/* Taking and waiting need it. Behind a pooler, where the setting would reach other clients, it does nothing. */
void use_read_committed(Connection &connection);

/* For the connection that takes messages and records verdicts. */
void prepare_for_work(Connection &connection);

/* This and wait_for_messages also work on a proxy. */
QueueKind kind_of_queue(Connection &connection, const std::string &queue);

Statement subscribing(bool on_proxy, const std::string &queue, const std::string &group);

/* The queues that may have a message, as soon as there is one. */
std::vector<std::string> wait_for_messages(Connection &connection, const std::vector<std::string> &queues,
										   const std::string &group, Milliseconds timeout);

/* Each message of a log comes from another partition. Here and below, queue is from routed_queue. */
std::vector<Delivery> take_messages(Connection &connection, QueueKind kind, const Statement &queue,
									const std::string &group, size_t most);

/* Is anything ready, running or waiting for a retry? It reads the whole queue. */
bool has_messages(Connection &connection, QueueKind kind, const Statement &queue, const std::string &group);

enum class Answer
{
	done,
	dead,	/* done, and the message is a dead letter now */
	lost,	/* the server no longer knows the delivery */
	locked, /* by another transaction, for which the other deliveries must not wait */
};

/* These two take deliveries of one kind. */
std::vector<Answer> extend_leases(Connection &connection, const std::vector<Task *> &tasks);
std::vector<Answer> complete_messages(Connection &connection, const std::vector<Task *> &tasks);

/* Record a verdict other than completed. */
Answer record_failure(Connection &connection, Task &task);

} // namespace queen::cli

#endif
