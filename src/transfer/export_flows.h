/*
 * export_flows.h: the steps and links of an export. README.md has the rules. All functions raise.
 */
#ifndef QUEEN_TRANSFER_EXPORT_FLOWS_H
#define QUEEN_TRANSFER_EXPORT_FLOWS_H

#include "transfer/export_source.h"
#include "transfer/lines.h"

namespace queen
{

struct FlowExport;

/* Null if the queue can have no flows. Raises 55000 if an unfinished job is linked with one of another queue. */
FlowExport *flow_export_open(const ExportSource *source);

/* These two accept null. */
bool flow_export_next(FlowExport *flows, Line *line);
void flow_export_close(FlowExport *flows);

/* Set the flags of a job or dead letter from its column flow. */
void line_set_flow(Line *line, int16 flow);

} // namespace queen

#endif
