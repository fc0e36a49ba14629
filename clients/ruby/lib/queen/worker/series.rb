# frozen_string_literal: true

module Queen
  class Worker
    # A slot's way through one lease: its job, or its messages one at a time.
    class Series
      def initialize(lease, slots)
        @lease = lease
        @slots = slots
        @position = 0
      end

      def leases = [@lease]
      alias in_progress leases

      # Returns what the next handler works on, or nil when the lease has its outcome.
      def next_part
        return if @lease.finished?
        return @lease unless @slots.closed? || @lease.doubtful?

        settle(Outcome.new(:requeue, @lease.current))
        nil
      end

      # The outcome is that of the last message that was looked at: those before it are complete.
      def settle(outcome)
        following = @lease.deliveries[@position += 1] if outcome.kind == :complete
        return @lease.current = following if following

        @lease.finish(outcome)
        @slots.notify
      end
    end
  end
end
