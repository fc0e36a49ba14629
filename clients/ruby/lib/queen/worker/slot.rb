# frozen_string_literal: true

module Queen
  class Worker
    # Runs one lease after another in a runner. A second thread only watches that, so neither the application nor the
    # database can block it. It sleeps through short jobs, since a change of threads costs as much as such a job.
    class Slot
      include Clock

      attr_reader :lease

      def initialize(number, slots)
        @number = number
        @slots = slots
        @news = Mailbox.new
        @wake_at = Float::INFINITY
      end

      # The block gets an error that has ended the slot.
      def start
        @thread = Thread.new do
          Thread.current.name = "queen-slot-#{@number}"
          watch(@runner = Runner.new("queen-#{@number}", @news) { |runner| step(runner) }) until @drained
        rescue StandardError => e
          yield e
        end
      end

      def join = @thread.join

      def kill
        [@thread, @runner&.thread].compact.each(&:kill)
      end

      private

      # Handles one delivery in the runner's thread, and returns whether that can be used again.
      def step(runner)
        return false unless lease || next_lease
        return handle(@slots.handler(runner, lease)) unless @slots.closed? || lease.doubtful?

        settle(Outcome.new(:requeue, lease.current))
        true
      end

      def next_lease
        @position = 0
        @lease = @slots.next_lease
        @drained = lease.nil?
        lease&.news = @news
        lease
      end

      def handle(handler)
        @handler = handler
        @news.post if handler.look_at < @wake_at
        handler.run
        # In a child process that the job has forked, this is the main thread.
        return false if Thread.current == Thread.main || !handler.claim

        settle(handler.outcome)
        # Rails lets a thread keep a connection whose transaction was left open, and the next job must not join that.
        !Statements.connection_held?
      end

      # The outcome is that of the last message that was looked at: those before it are complete.
      def settle(outcome)
        following = lease.deliveries[@position += 1] if outcome.kind == :complete
        return lease.current = following if following

        @slots.finish(lease, outcome)
        @lease = nil
      end

      # Returns when another runner is needed. An interrupted one is not used again, lest the next job be hit.
      def watch(runner)
        until runner.ended?
          doze
          handler = @handler
          next unless handler&.halt_if_due

          @slots.abandon(lease, handler) if handler.running?
          return settle(handler.outcome)
        end
        settle(@handler.outcome) if @handler&.claim
      end

      # A handler that starts while the time is being worked out wakes the thread.
      def doze
        @wake_at = Float::INFINITY
        @wake_at = @handler.look_at if @handler
        @news.collect(@wake_at.finite? ? until_time(@wake_at).clamp(0.02..) : nil)
      end
    end
  end
end
