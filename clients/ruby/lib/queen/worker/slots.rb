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

      def add(leases)
        queued = leases.select { |lease| lease.move(from: %i[parked confirming], to: :queued) }
        queued.group_by(&:bundle).each_value { |bundle| @queued << bundle }
      rescue ClosedQueueError
        leases.each(&:requeue)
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
        @slots.flat_map(&:leases).each(&:stop)
      end

      # Returns when each lease that has started has an outcome.
      def interrupt
        @slots.flat_map(&:leases).each(&:interrupt)
        @slots.each(&:join)
      end

      def kill
        @slots.each(&:kill)
      end

      def closed? = @queued.closed?

      # Waits for a bundle and marks it as running. Returns nil once no more will come.
      def next_work
        while (bundle = @queued.pop)
          leases = bundle.select { |lease| lease.move(from: :queued, to: :running) }
          next if leases.empty?

          limits = @sources.batches[leases.first.source]
          return limits ? Batch.new(leases, limits.messages, self) : Series.new(leases.first, self)
        end
      end

      def handler(runner, lease)
        Handler.new(runner, lease, @sources.consumer_of(lease.current), @settings.time_limit)
      end

      # Tells the loop that there is something to report.
      def notify = @mailbox.post

      def abandon(leases, handler)
        leases.each { |lease| @abandoned[lease.subject] = handler }
      end
    end
  end
end
