# frozen_string_literal: true

module Queen
  class Worker
    # Runs leases, a limited number at a time.
    class Slots
      def initialize(settings, sources, mailbox)
        @settings = settings
        @sources = sources
        @mailbox = mailbox
        @queued = Thread::Queue.new
        @abandoned = Concurrent::Map.new
        @slots = Array.new(settings.concurrency) { |index| Slot.new(index + 1, self) }
      end

      # The block gets an error that has ended a slot.
      def start(&failed)
        @slots.each { |slot| slot.start(&failed) }
      end

      def <<(lease)
        @queued << lease if lease.move(from: %i[parked confirming], to: :queued)
      rescue ClosedQueueError
        lease.requeue
      end

      # Whether a handler of this job or partition has lost its slot, and still runs.
      def abandoned?(subject)
        return false if @abandoned.empty?

        @abandoned.each_pair { |key, handler| @abandoned.delete_pair(key, handler) unless handler.running? }
        @abandoned.key?(subject)
      end

      # Starts no more, and tells the handlers that the worker is stopping.
      def close
        @queued.close
        @slots.filter_map(&:lease).each(&:stop)
      end

      # Returns when each lease that has started has an outcome.
      def interrupt
        @slots.filter_map(&:lease).each(&:interrupt)
        @slots.each(&:join)
      end

      def kill
        @slots.each(&:kill)
      end

      def closed? = @queued.closed?

      # Waits for a lease and marks it as running. Returns nil once no more will come.
      def next_lease
        while (lease = @queued.pop)
          return lease if lease.move(from: :queued, to: :running)
        end
      end

      def handler(runner, lease)
        Handler.new(runner, lease, @sources.consumer_of(lease.current), @settings.time_limit)
      end

      def finish(lease, outcome)
        lease.finish(outcome)
        @mailbox.post
      end

      def abandon(lease, handler)
        @abandoned[lease.subject] = handler
      end
    end
  end
end
