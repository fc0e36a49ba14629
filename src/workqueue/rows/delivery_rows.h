/*
 * delivery_rows.h: the rows that the dequeue functions return, after InitMaterializedSRF. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_DELIVERY_ROWS_H
#define QUEEN_WORKQUEUE_ROWS_DELIVERY_ROWS_H

#include "message/worker_deliveries.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/* The functions below tell these apart by the result's columns. */
enum class DeliveryForm
{
	delivery, /* queen.delivery */
	json,	  /* of queen.dequeue_many: without the queue, and with the message as json */
};

void put_delivery(FunctionCallInfo fcinfo, const QueueRow *queue, const MessageRow *row);

/* The same for the workers' protocol. */
void put_worker_delivery(WorkerDeliveries *worker, const QueueRow *queue, const MessageRow *row, int32 max_attempts);

/* A row that has only the id, for a job that could not be completed. */
void put_lost_delivery(FunctionCallInfo fcinfo, const pg_uuid_t *message_id);

} // namespace queen

#endif
