# frozen_string_literal: true

module Queen
  class Worker
    # Runs leases, a limited number at a time. A slot is a thread that only watches its handler, so neither the
    # application nor the database can block it.
    class Slots
      def initialize(settings, sources, mailbox)
        @settings = settings
        @sources = sources
        @mailbox = mailbox
        @queued = Thread::Queue.new
        @running = Array.new(settings.concurrency)
        @abandoned = Concurrent::Map.new
        @threads = []
      end

      # The block gets an error that has ended a slot.
      def start
        @threads = @running.each_index.map do |index|
          Thread.new do
            Thread.current.name = "queen-slot-#{index + 1}"
            while (lease = @queued.pop)
              hold(index, lease) if lease.move(from: :queued, to: :running)
            end
          rescue StandardError => e
            yield e
          end
        end
      end

      def <<(lease)
        @queued << lease if lease.move(from: %i[parked confirming], to: :queued)
      rescue ClosedQueueError
        lease.requeue
      end

      # Whether a handler of this job or partition has lost its slot, and still runs.
      def abandoned?(subject)
        @abandoned.each_pair { |key, handler| @abandoned.delete_pair(key, handler) unless handler.running? }
        @abandoned.key?(subject)
      end

      # Starts no more, and tells the handlers that the worker is stopping.
      def close
        @queued.close
        @running.compact.each(&:stop)
      end

      # Returns when each lease that has started has an outcome.
      def interrupt
        @running.compact.each(&:interrupt)
        @threads.each(&:join)
      end

      def kill
        @threads.each(&:kill)
      end

      private

      def hold(index, lease)
        @running[index] = lease
        lease.finish(work(lease))
        @running[index] = nil
        @mailbox.post
      end

      # The outcome is that of the last message that was looked at: those before it are complete.
      def work(lease)
        lease.deliveries.each do |delivery|
          lease.current = delivery
          return Outcome.new(:requeue, delivery) if @queued.closed? || lease.doubtful?

          handler = Handler.new(lease, @sources.consumer_of(delivery), @settings.time_limit)
          outcome = handler.call
          @abandoned[lease.subject] = handler if handler.running?
          return outcome if outcome.kind != :complete || delivery.equal?(lease.deliveries.last)
        end
      end
    end
  end
end
