# frozen_string_literal: true

module Queen
  # Runs the blocks of one run's new steps, and saves their values.
  class StepWork
    def initialize(delivery, calls, guard)
      @delivery = delivery
      @calls = calls
      @guard = guard
      @advanced = false
    end

    # Whether a step was saved.
    def advanced? = @advanced

    # Returns the value as it is stored.
    def run(name, transaction, time_limit, &block)
      limit = StepLimit.new(@delivery, name, time_limit) if time_limit && @delivery.lease&.news
      work = -> { dump(name, @delivery.in_step(name) { limit ? limit.watch { block.call } : block.call }) }
      stored = Transactions.stepping { |pool| transaction ? commit(name, pool, &work) : save(name, pool, &work) }
      @advanced = true
      stored
    rescue StandardError, TimeLimitExceeded => e
      limit&.check(e)
      raise
    end

    private

    def commit(name, pool, &work)
      written = nil
      Transactions.check_step(pool)
      kept = OwnTransaction.run(pool, apart: pool.equal?(Pools.home) && Pools.separate_broker?) do
        written = [to_its_end(name) { save(name, pool, &work) }]
      end
      # After ActiveRecord::Rollback the code goes on with nil, so later runs must too.
      kept ? kept.first : save(name, pool) { nil }
    rescue StandardError => e
      @delivery.lease&.commits&.forget(name) if written
      raise unless written && committed?(name, pool, e)

      @delivery.lease.commits.note(name)
      Notice.write(:warn, "step #{name.inspect} of #{@delivery.label} has committed despite #{Outcome.summary(e)}")
      Notice.report(e, queen: { **@delivery.context, step: name })
      written.first
    end

    # An after_commit callback may raise, or the answer to COMMIT get lost. The code must not make up for such a step.
    def committed?(name, pool, error)
      return false if error.is_a?(Verdict) || !@delivery.lease

      @calls.look(name, pool:).first == "saved"
    end

    def save(name, pool, &work)
      return Codec.parse(work.call || "null") unless @delivery.lease

      @calls.save(name, pool, aside: @guard.aside? || nil, &work)
    rescue ActiveRecord::StatementInvalid => e
      raise unless StepCalls.too_large?(e)

      @guard.refuse "step #{name.inspect} cannot be saved: #{e.message}"
    end

    # The block has run, so its step must be neither repeated nor taken for failed.
    def dump(name, value)
      Result.dump_or_fail(value, "step #{name.inspect}") { |brief| StepResult.pack(brief) }
    rescue Fail => e
      @guard.refuse e.message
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
      @guard.refuse "step #{name.inspect} was left by return, break or throw, and rolled back: use next" unless ended
    end
  end
end
