# frozen_string_literal: true

module Queen
  class Worker
    # Runs bundles of leases, a limited number at a time.
    class Slots
      # Seconds for which a delivery that cannot run here is put off.
      REQUEUE_DELAY = 5

      delegate :hurry, :finish, to: :@loop

      def initialize(settings, sources, loop)
        @settings = settings
        @sources = sources
        @loop = loop
        @busy = 0
        @running = {}
        @queued = Thread::Queue.new
        @abandoned = Concurrent::Map.new
        @slots = Array.new(settings.concurrency) { |index| Slot.new(index + 1, self) }
      end

      # The block gets an error that has ended a slot.
      def start(&failed)
        @slots.each { |slot| slot.start(&failed) }
      end

      def free = @settings.concurrency - @busy
      def idle? = @busy.zero?

      # Gives back the leases that must not start here, and returns whether there were none.
      def add(bundle)
        starting = bundle.reject { |lease| refuse(lease) }
        return false if starting.empty?

        starting.each { |lease| (@running[lease.subject] = lease).start }
        @busy += 1
        @queued << starting
        starting.size == bundle.size
      end

      def release(bundle)
        @busy -= 1
        bundle.each { |lease| @running.delete(lease.subject) if @running[lease.subject].equal?(lease) }
      end

      # The running lease of the same job or partition. A consumer's complete! lets its partition go on.
      def rival(lease)
        other = @running[lease.subject]
        other unless other.nil? || other.finished? || (other.log? && other.completing?)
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

      # Waits for a bundle. Returns nil once no more will come.
      def next_work
        bundle = @queued.pop or return
        limits = @sources.batches[bundle.first.source] if bundle.first.log?
        limits ? Batch.new(bundle, limits.messages, self) : Series.new(bundle, self)
      end

      def handler(runner, lease)
        Handler.new(runner, lease, @sources.consumer_of(lease.current), @settings.time_limit)
      end

      def abandon(leases, handler)
        leases.each { |lease| @abandoned[lease.subject] = handler }
      end

      private

      def refuse(lease)
        if closed?
          lease.requeue
        elsif abandoned?(lease.subject) || rival(lease)
          lease.requeue(delay: REQUEUE_DELAY, error: "its previous attempt is still running")
        end
        lease.finished?
      end
    end
  end
end
