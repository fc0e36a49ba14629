# frozen_string_literal: true

module Queen
  # Runs the application's consumers for the test helper, on the test's own connection.
  class TestEvents
    # The block tells whether a log is wanted.
    def initialize(&wanted)
      @wanted = wanted
      @protocol = Worker::Protocol.new(Database)
      @declared = Set.new
    end

    # A job may create a log by its first push, so this looks each time. Tests load a class only when they name it.
    def consumers
      logs = Database.query("SELECT queue FROM queen.describe_queues() WHERE kind = 'log'").pluck("queue")
      return [] if (logs = logs.select(&@wanted)).empty?

      Rails.application.eager_load!
      Consumer.descendants.select { logs.include?(_1.queue) }.uniq(&:name)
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
      source = { queue: consumer.queue, group: consumer.group }
      @protocol.declare({ sources: [source] }) if @declared.add?(source)
      @protocol.take_for_test(source.values, batch_size: consumer.batch_limits&.messages || 1)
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
