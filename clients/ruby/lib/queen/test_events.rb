# frozen_string_literal: true

module Queen
  # Runs the application's consumers for the test helper, on the test's own connection.
  class TestEvents
    attr_reader :consumers

    # A test environment loads a class only when it is named.
    def initialize(queue)
      Rails.application.eager_load!
      @consumers = Consumer.descendants.select { _1.queue && (queue.nil? || _1.queue == queue.to_s) }.uniq(&:name)
    end

    # Runs the next message or batch, and returns its first delivery, or nil. The consumer's error is raised.
    def run_next
      consumer, taken = consumers.lazy.map { [_1, take(_1)] }.find(&:last)
      return unless taken

      lease = Worker::Lease.new(taken.merge("lease_ms" => 3_600_000), Process.clock_gettime(Process::CLOCK_MONOTONIC))
      outcome = consume(consumer, lease)
      Worker::Completion.report(outcome, lease.token, Pools.home)
      raise outcome.error if outcome.error && !%i[postpone interrupt].include?(outcome.kind)

      lease.current
    end

    private

    def take(consumer)
      batch_size = consumer.batch_limits&.messages || 1
      Worker::Protocol.new(Database).take_for_test([consumer.queue, consumer.group], batch_size:)
    end

    def consume(consumer, lease)
      if consumer.batch_limits
        part = Worker::BatchPart.new([lease].product(lease.deliveries))
        Performer.consume_batch(part.current, consumer.name, part.deliveries)
      else
        Performer.consume(lease.current, consumer.name)
      end
      Outcome.of_return(lease.deliveries.last)
    rescue StandardError, Interrupt => e
      Outcome.of_error(lease.current, e)
    end
  end
end
