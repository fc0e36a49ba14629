# frozen_string_literal: true

module Queen
  class Worker
    # The leases that a worker holds, and how many more it may take.
    #
    # If one message kills the process, all that were held beside it use up an attempt too, and so reach their last
    # attempts together. Hence a last attempt never waits for a thread, and begins alone.
    class Capacity
      include Clock

      # Seconds for which nothing is taken beside a last attempt.
      SECONDS_ALONE = 2

      attr_reader :leases

      def initialize(concurrency, batch_size)
        @concurrency = concurrency
        @batch_size = batch_size
        @leases = []
      end

      # Returns false if the leases must be given back.
      def hold(leases)
        last = leases.select(&:last_attempt?)
        @met_last_attempt = last.any?
        return false if @met_last_attempt && leases.size > free_threads

        @alone_until = now + SECONDS_ALONE if last.any? { |lease| lease.deliveries.first.attempt > 1 }
        @leases.concat(leases)
      end

      # A batch is refilled only when all of it has begun.
      def room
        return 0 if alone_until || free_threads.negative?

        @met_last_attempt || @leases.any?(&:last_attempt?) ? free_threads : @batch_size - @leases.size
      end

      def free_threads
        @concurrency - @leases.size
      end

      def prefetch?
        @batch_size > @concurrency
      end

      def alone_until
        @alone_until if @alone_until && now < @alone_until && @leases.any?(&:last_attempt?)
      end
    end
  end
end
