# frozen_string_literal: true

module Queen
  # Gives a step attempts of its own. Before the last, the step's error ends the run without being seen by its code.
  class StepAttempts
    MOST = 32_767

    # Leaves perform past any plain rescue. Unlike a throw, it also gets out of another thread.
    class Failed < Interrupt; end

    # The error that this attempt fails with, whatever the code does next.
    attr_reader :error

    def self.check(value)
      return if value.nil? || (value.is_a?(Integer) && value.between?(1, MOST))

      raise ArgumentError, "max_attempts must be an integer from 1 to #{MOST}, not #{value.inspect[0, 80]}"
    end

    # Whether this is the last attempt of the step whose limit stands for the job's, or nil if no step's does.
    def last = @spent ? true : @last

    # Whether the code has caught the error of a last attempt, and raised this one instead of going on.
    def caught?(error) = @spent && !@spent.equal?(error)

    # The server may no longer have the step's limit, if another step was saved meanwhile.
    def final(error) = (Outcome.summary(error) if error.is_a?(Retry) && error.equal?(@spent))

    def run(name, last)
      outer = @last
      @last = last
      yield.tap { @last = outer }
    rescue StandardError => e
      @spent = e if last && !e.is_a?(Postpone)
      raise if e.is_a?(Fail) || e.equal?(@spent)

      @error = e
      @reason = "step #{name.inspect} will be tried again after #{Outcome.summary(e)}"
      check
    end

    # The job's own limit holds again, and its attempts count anew.
    def go_on
      @ended = true unless last.nil?
      @last = @spent = nil
    end

    def ended? = @ended || false

    def check
      raise Failed, @reason if error
    end
  end
end
