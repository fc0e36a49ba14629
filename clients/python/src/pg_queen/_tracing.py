"""Carries the trace from producer to handler, if the application uses OpenTelemetry."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from ._encoding import Headers


def is_tracing() -> bool:
    # An application that has not imported OpenTelemetry has no spans, and should not pay for the import.
    return "opentelemetry.trace" in sys.modules


def _propagator() -> Any:
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    return TraceContextTextMapPropagator()


def with_trace(headers: Headers | None) -> Headers | None:
    """Adds the current span to headers that name none."""
    if not is_tracing() or (headers and "traceparent" in headers):
        return headers
    carrier: dict[str, str] = {}
    _propagator().inject(carrier)
    return {**(headers or {}), **carrier} if carrier else headers


def context_of(delivery: Any) -> Any:
    """Also takes the request of a Celery task, whose attributes are its headers."""
    carrier = {name: getattr(delivery, name, None) for name in ("traceparent", "tracestate")}
    return _propagator().extract({name: value for name, value in carrier.items() if isinstance(value, str)})


@contextmanager
def span(deliveries: Sequence[Any], no_error: tuple[type[BaseException], ...]) -> Iterator[None]:
    """The span of a handler: a child of the producer's span, or for a batch, linked to those of all its producers."""
    from opentelemetry import trace

    first = deliveries[0]
    attributes = {"messaging.system": "queen", "messaging.destination.name": first.queue}
    parent, links = None, []
    if len(deliveries) == 1:
        parent = context_of(first)
        attributes["messaging.message.id"] = str(first.id)
    else:
        traced = (delivery for delivery in deliveries if delivery.traceparent)
        links = [trace.Link(trace.get_current_span(context_of(delivery)).get_span_context()) for delivery in traced]
    tracer = trace.get_tracer("pg_queen")
    with tracer.start_as_current_span(f"process {first.queue}", parent, trace.SpanKind.CONSUMER, attributes, links):
        try:
            yield
            return
        except no_error as signal:
            passed_on = signal
    raise passed_on
