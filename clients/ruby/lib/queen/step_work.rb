# frozen_string_literal: true

module Queen
  # Runs the blocks of one run's new steps, and saves their values.
  class StepWork
    def initialize(delivery, job, calls)
      @delivery = delivery
      @job = job
      @calls = calls
      @advanced = @reset = false
    end

    # Whether a step was saved, and whether queen's attempts count anew since.
    def advanced? = @advanced
    def reset? = @reset

    # Returns the value as it is stored.
    def run(name, transaction, &block)
      work = -> { dump(name, @delivery.in_step(name, &block)) }
      stored = Transactions.stepping do |pool|
        next save(name, pool, &work) unless transaction

        # After ActiveRecord::Rollback the code goes on with nil, so later runs must too.
        kept = Database.transaction(pool) { [to_its_end(name) { save(name, pool, &work) }] }
        kept ? kept.first : save(name, pool) { nil }
      end
      @reset = reset_due?
      @advanced = true
      stored
    end

    private

    def save(name, pool, &work)
      return Codec.parse(work.call || "null") unless @delivery.lease

      @calls.save(name, pool, reset_attempts: (true if reset_due? && !reset?), &work)
    end

    def reset_due?
      used = @delivery.attempts_used > 1
      safe = @job.queen_safe?(:reset_attempts) do
        "the attempts that one step has used are lost to the next" if used || @job.exception_executions.present?
      end
      safe && used
    end

    def dump(name, value)
      Result.dump_or_fail(value, "step #{name.inspect}") do |brief|
        next StepResult.pack(brief) { StepResult.json(_1) } if @job.queen_safe?(:step_results)

        json = StepResult.json(brief)
        @job.queen_safe?(:step_results) { "a step's value changes its type in JSON" unless json.eql?(brief) }
        StepResult.pack(json)
      end
    end

    # After return or break, Rails would commit the block's writes without the step.
    def to_its_end(name)
      ended = false
      yield.tap { ended = true }
    rescue Exception # rubocop:disable Lint/RescueException
      ended = true
      raise
    ensure
      ended ||= Thread.current.status == "aborting"
      raise Fail, "step #{name.inspect} was left by return, break or throw, and rolled back: use next" unless ended
    end
  end
end
