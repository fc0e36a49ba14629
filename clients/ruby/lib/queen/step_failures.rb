# frozen_string_literal: true

require "shellwords"

module Queen
  # The errors of one run's steps. Once the code has caught one and gone on, later runs must see it too, or a step that
  # was compensated for could succeed after all.
  class StepFailures
    def initialize(calls, job)
      @calls = calls
      @job = job
      @unsaved = []
      @counts = Hash.new(0)
      @saved = {}.compare_by_identity
    end

    # Raises the error that an earlier run has saved for this call of the step, if there is one.
    def replay(name)
      return unless @calls.loaded? || @job.queen_safe?(:save_failures)

      outcome, stored = @calls.find(name, failure: @counts[name] + 1)
      return unless outcome == "failed"

      raise restore(StepResult.unpack(Result.read(stored))).tap { note_saved(name, _1) }
    end

    # An error that leaves several steps counts for the outermost, since a replay does not enter that.
    def watch(name)
      yield
    rescue StandardError => e
      @unsaved.reject! { |inner, error| inner != name && error.equal?(e) }
      @unsaved << [name, e]
      raise
    end

    # To try the same step again is not to go on.
    def go_on(following)
      return if @unsaved.all? { |name, _| name == following }
      return unless @job.queen_safe?(:save_failures) { "a step whose error was caught may run again" }

      while (name, error = @unsaved.first)
        Transactions.stepping { |pool| @calls.save_failure(name, @counts[name] + 1, dump(error), pool) }
        note_saved(*@unsaved.shift)
      end
    end

    # Why a retry would be of no use after this error, or nil.
    def final(error)
      name = @saved[error] or return
      "step #{name.inspect} has failed with #{Outcome.summary(error)}. The job has gone on since, so each run gets " \
        "that error: to try the step again, use Queen.forget_failure and retry the job, or " \
        "queen dead QUEUE ID --retry --forget #{name.shellescape}"
    end

    private

    def note_saved(name, error)
      @counts[name] += 1
      @saved[error] = name
    end

    def dump(error, fields = error.instance_variables)
      fields = fields.to_h { [_1.to_s, error.instance_variable_get(_1)] }
      Result.dump({ error: Outcome.summary(error), class: error.class.to_s, fields: StepResult.pack(fields) { nil } })
    rescue EncodeError, SystemStackError
      fields.any? ? dump(error, []) : raise
    end

    # The arguments of initialize are unknown, and the class's own message may need a field that was not kept.
    def restore(saved)
      kind = saved["class"].to_s.safe_constantize
      known = kind.is_a?(Class) && kind <= StandardError
      message = known ? saved["error"].delete_prefix("#{kind}: ") : saved["error"]
      (known ? kind : Error).allocate.exception(message).tap do |error|
        saved["fields"]&.each { |name, value| error.instance_variable_set(name, value) }
        error.define_singleton_method(:message) { message }
      end
    end
  end
end
