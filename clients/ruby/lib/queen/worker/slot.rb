# frozen_string_literal: true

module Queen
  class Worker
    # Runs one series or batch after another in a runner. A second thread only watches that, so neither the application
    # nor the database can block it. It sleeps through short jobs, since a change of threads costs as much as one.
    class Slot
      include Clock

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

      def leases = @work&.leases || []
      def join = @thread.join

      def kill
        [@thread, @runner&.thread].compact.each(&:kill)
      end

      private

      # Runs one handler in the runner's thread, and returns whether that can be used again.
      def step(runner)
        until (part = @work&.next_part)
          return false unless next_work
        end
        handle(@slots.handler(runner, part))
      end

      def next_work
        @slots.finish(@work.leases) if @work
        @work = nil
        @work = @slots.next_work
        @drained = @work.nil?
        leases.each { |lease| lease.news = @news }
        @work
      end

      def handle(handler)
        @handler = handler
        @news.post if handler.look_at < @wake_at
        handler.run
        # In a child process that the job has forked, this is the main thread.
        return false if Thread.current == Thread.main || !handler.claim

        @work.settle(handler.outcome)
        # Rails lets a thread keep a connection whose transaction was left open, and the next job must not join that.
        !Statements.connection_held?
      end

      # Returns when another runner is needed. An interrupted one is not used again, lest the next job be hit.
      def watch(runner)
        until runner.ended?
          doze
          handler = @handler
          next unless handler&.halt_if_due

          @slots.abandon(@work.in_progress, handler) if handler.running?
          return @work.settle(handler.outcome)
        end
        @work.settle(@handler.outcome) if @handler&.claim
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
