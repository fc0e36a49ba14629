# frozen_string_literal: true

module Queen
  # Knows which steps and waits of one run meet a cancellation, and sees to it that the cleanup is not lost.
  class StepCancellation
    def initialize(delivery, guard)
      @delivery = delivery
      @guard = guard
      @told = Set.new
      @busy = {}
      @unfinished = {}
    end

    # Whether the run has got Cancelled.
    def met? = @told.any?
    def possible? = !@delivery.current_step && storage[:queen_cancellable].to_a.include?(self)

    # The scope is emptied at its end, since a pool's thread may have inherited it.
    def inside(&block)
      with(scope = [self], &block)
    ensure
      scope.clear unless met?
    end

    # For the work of a step, whose threads must not inherit the scope.
    def outside(&block) = storage[:queen_cancellable] ? with(nil, &block) : yield

    def meet(name)
      @told << Fiber.current
      raise Cancelled, "the job was cancelled at #{name.inspect}"
    end

    # The server is not asked again, so nothing is saved under this name, and a repaired job can still run the step.
    def before_step(name)
      return unless met? && possible?

      @skipped ||= name if @told.include?(Fiber.current)
      meet(name)
    end

    # Surrounds each step and wait that is not inside a step.
    def watch(name)
      @busy[Thread.current] = true
      @skipped = nil if (cleanup = met? && !possible?)
      @unfinished[Fiber.current] = (Error.new("step #{name.inspect} was cut off") if cleanup)
      yield.tap { @unfinished.delete(Fiber.current) }
    rescue StandardError => e
      @unfinished[Fiber.current] &&= e
      raise
    ensure
      @busy[Thread.current] = false
    end

    # Cancelled has left perform, but other threads may still clean up. A pool's thread never ends, so a pause must do.
    def settle
      idle = 0
      while (others = @busy.keys.select(&:alive?) - [Thread.current]).any? && idle < StepWay::PAUSES
        sleep 0.01
        idle = others.any?(&@busy) ? 0 : idle + 1
      end
      @unfinished.values.compact.first&.then { |error| raise error, cause: error.cause }
    end

    def check
      return unless @skipped

      @guard.refuse "step #{@skipped.inspect} is inside a cancellable block, so the cancellation has skipped it\n" \
                    "Move the cleanup behind the block. Then retry the job."
    end

    private

    # From Ruby 3.2 on, new threads and fibers inherit a fiber's storage.
    def storage = Fiber.respond_to?(:[]) ? Fiber : Thread.current

    def with(scope)
      outer = storage[:queen_cancellable]
      storage[:queen_cancellable] = scope
      yield
    ensure
      storage[:queen_cancellable] = outer
    end
  end
end
