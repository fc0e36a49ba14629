# frozen_string_literal: true

module Queen
  # Carries the W3C trace context in a message's headers, with OpenTelemetry if the application has loaded it.
  module Tracing
    HEADERS = %w[traceparent tracestate].freeze

    class << self
      # Without OpenTelemetry, what a job enqueues still continues the trace of that job.
      def inject(headers)
        return headers if headers.key?("traceparent")

        carrier = {}
        ::OpenTelemetry.propagation.inject(carrier) if open_telemetry?
        carrier = Delivery.current&.headers || {} unless carrier.key?("traceparent")
        carrier.slice(*HEADERS).merge(headers)
      end

      def continue(delivery, &)
        return yield unless open_telemetry?

        parent = ::OpenTelemetry.propagation.extract(delivery.headers.slice(*HEADERS).transform_values(&:to_s))
        attributes = { "messaging.system" => "queen", "messaging.destination.name" => delivery.queue,
                       "messaging.message.id" => delivery.message_id }
        ::OpenTelemetry::Context.with_current(parent) do
          ::OpenTelemetry.tracer_provider.tracer("activejob-queen", VERSION)
                         .in_span("process #{delivery.queue}", attributes:, kind: :consumer, &)
        end
      end

      private

      def open_telemetry?
        defined?(::OpenTelemetry) && ::OpenTelemetry.respond_to?(:propagation)
      end
    end
  end
end
