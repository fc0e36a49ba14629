# frozen_string_literal: true

require "shellwords"

module Queen
  # The errors of one run's steps. Once the code has caught one and gone on, later runs must see it too, or a step that
  # was compensated for could succeed after all.
  class StepFailures
    def initialize(delivery, calls)
      @delivery = delivery
      @calls = calls
      @unsaved = []
      @counts = Hash.new(0)
      @saved = {}.compare_by_identity
    end

    # Raises the error that an earlier run has saved for this call of the step, if there is one.
    def replay(name)
      outcome, stored = @calls.find(name, failure: @counts[name] + 1)
      return unless outcome == "failed"

      error = StepError.restore(Result.read(stored))
      note_saved(name, error)
      raise error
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

      while (name, error = @unsaved.first)
        json = StepError.dump(*own_chain(error))
        Transactions.stepping { |pool| @calls.save_failure(name, @counts[name] + 1, json, pool) }
        note_saved(*@unsaved.shift)
      end
    end

    # Whether the error is a step's, and not one of queen's own calls.
    def include?(error) = @saved.key?(error) || unsaved?(error)

    # The errors that retry_on and discard_on may go by, if this is a step's new error. Otherwise a refund that fails
    # would be discarded for the error that it makes up for.
    def to_handle(error) = (own_chain(error) if unsaved?(error))

    # Why a retry would be of no use after this error, or nil.
    def final(error)
      name = @saved[error] or return
      "step #{name.inspect} has failed with #{Outcome.summary(error)}. The job continued past it, so every run " \
        "raises it again: to try the step again, use Queen.forget_failure and retry the job, or " \
        "#{['queen', 'dead', @delivery.queue, @delivery.message_id, '--retry', '--forget', name].shelljoin}"
    end

    private

    def note_saved(name, error)
      @counts[name] += 1
      @saved[error] = name
    end

    # An error that is raised in a rescue clause has the caught one as its last cause.
    def own_chain(error)
      chain = [error]
      chain << error while (error = error.cause) && !@saved.key?(error) && chain.none? { _1.equal?(error) }
      chain
    end

    def unsaved?(error) = @unsaved.any? { |_, each| each.equal?(error) }
  end
end
