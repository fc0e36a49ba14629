# frozen_string_literal: true

module Queen
  class Worker
    # A slot's way through one lease: its job, or its messages one at a time.
    class Series
      attr_reader :leases
      alias in_progress leases

      def initialize(leases, slots)
        @leases = leases
        @lease = leases.first
        @slots = slots
        @position = 0
      end

      # Returns what the next handler works on, or nil when the lease has its outcome.
      def next_part
        return if @lease.finished?
        return @lease unless @slots.closed? || @lease.doubtful?

        @lease.requeue
        nil
      end

      # The outcome is that of the last message that was looked at: those before it are complete.
      def settle(outcome)
        following = @lease.deliveries[@position += 1] if outcome.kind == :complete
        following ? @lease.advance(following) : @lease.finish(outcome)
      end
    end
  end
end
