# frozen_string_literal: true

module Queen
  # Knows which steps and waits of one run may meet a cancellation.
  class StepCancellation
    def initialize(delivery)
      @delivery = delivery
      @met = false
    end

    # Whether the run has got Cancelled. What follows makes up for the job's work, so nothing may cut it off.
    def met? = @met
    def possible? = (!@met && !@delivery.current_step && storage[:queen_cancellable]&.include?(self)) || false

    # The scope is emptied at its end, since a pool's thread may have inherited it.
    def inside(&block)
      scope = [self]
      with(scope, &block)
    ensure
      scope.clear
    end

    # For the work of a step, whose threads must not inherit the scope.
    def outside(&block) = storage[:queen_cancellable] ? with(nil, &block) : yield

    def meet(name)
      @met = true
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
