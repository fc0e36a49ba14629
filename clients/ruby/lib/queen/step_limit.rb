# frozen_string_literal: true

module Queen
  # The time limit of one step's work. The thread that watches the job interrupts the work, but the job goes on.
  class StepLimit
    # Leaves the work and its transaction, past any plain rescue.
    class Expired < TimeLimitExceeded; end

    attr_reader :thread, :fiber, :deadline, :reason

    def self.reason(name, seconds) = "step #{name.inspect} ran for more than #{format('%g', seconds)} s"

    def initialize(delivery, name, seconds)
      @delivery = delivery
      @reason = StepLimit.reason(name, seconds)
      @seconds = seconds
      @thread = Thread.current
      @fiber = Fiber.current
      @mutex = Mutex.new
    end

    def expired? = @expired || false

    # The mask keeps an interrupt from arriving after the work. Work that has rescued it fails all the same.
    def watch(&work)
      value = Thread.handle_interrupt(Expired => :never) do
        start
        Thread.handle_interrupt(Expired => :immediate, &work)
      ensure
        @mutex.synchronize { @delivery.step_limits.delete(self) }
      end
      expired? ? raise(Expired, reason) : value
    end

    # In the watching thread. The work must have ended by the new deadline.
    def interrupt(deadline)
      @mutex.synchronize do
        next unless @delivery.step_limits.include?(self)

        @expired = true
        @deadline = deadline
        Worker::Statements.cancel_after(self) { thread.raise(Expired.new(reason)) }
      end
    end

    # Once the step's transaction has ended, makes the error of interrupted work a failure that the job can rescue.
    def check(error)
      return unless expired? && (error.is_a?(Expired) || error.is_a?(StandardError))

      Worker::Statements.discard_held_connections
      raise StepTimeout, reason, error.backtrace, cause: nil
    end

    private

    def start
      @deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + @seconds
      @delivery.step_limits << self
      @delivery.lease.news.post
    end
  end
end
