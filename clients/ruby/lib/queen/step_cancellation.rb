# frozen_string_literal: true

module Queen
  # Knows which steps and waits of one run may meet a cancellation.
  class StepCancellation
    def initialize(delivery)
      @delivery = delivery
      @thread = Thread.current
    end

    # Whether the run has got Cancelled.
    def met? = !@siblings.nil?

    # What follows Cancelled makes up for the job's work, so nothing may cut it off. But a thread that was already
    # running must get it too, or it would go on with that work.
    def possible?
      return false if @delivery.current_step || !storage[:queen_cancellable]&.include?(self)

      !met? || @siblings.include?(Thread.current)
    end

    # The scope is emptied at its end, since a pool's thread may have inherited it.
    def inside(&block)
      scope = [self]
      with(scope, &block)
    ensure
      scope.clear unless met?
    end

    # For the work of a step, whose threads must not inherit the scope.
    def outside(&block) = storage[:queen_cancellable] ? with(nil, &block) : yield

    def meet(name)
      (@siblings ||= Thread.list - [@thread]).delete(Thread.current)
      raise Cancelled, "the job was cancelled at #{name.inspect}"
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
