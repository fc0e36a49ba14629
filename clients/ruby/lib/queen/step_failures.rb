# frozen_string_literal: true

require "shellwords"

module Queen
  # The errors of one run's steps. Once the code has caught one and gone on, later runs must see it too, or a step that
  # was compensated for could succeed after all.
  class StepFailures
    def initialize(delivery, calls, way, cancellation)
      @delivery = delivery
      @calls = calls
      @way = way
      @cancellation = cancellation
      @unsaved = []
      @counts = Hash.new(0)
      @saved = {}.compare_by_identity
      @saving = Mutex.new
    end

    # Raises the error that an earlier run has saved for this call of the step, if there is one.
    def replay(name)
      outcome, stored = @calls.find(name, failure: number(name))
      return unless %w[failed cancelled].include?(outcome)

      @way.expect(name, @calls.after(name, number(name)))
      meet_cancellation(name) if outcome == "cancelled"
      error = StepError.restore(Result.read(stored))
      note_saved(name, error)
      raise error
    end

    # The number that the step's next failure has, after those that are yet to be saved.
    def upcoming(name) = number(name) + @unsaved.count { |each, _| each == name }

    # The server has saved the cancellation as that failure. A replay must first meet the errors before it, or it could
    # take the cancellation for one of them, and try the step again.
    def cancel(name, aside)
      save_all(name, 1, aside)
      meet_cancellation(name)
    end

    # An error that leaves several steps counts for the outermost, since a replay does not enter that.
    def watch(name, aside)
      yield
    rescue StandardError => e
      @unsaved.reject! { |inner, error| inner != name && error.equal?(e) }
      @unsaved << [name, e, aside]
      raise
    end

    # To try the same step again is not to go on.
    def go_on(step, round, aside)
      save_all(step, round, aside) unless @unsaved.all? { |name, _| name == step }
    end

    # Whether the error is a step's or a cancellation, and not one of queen's own calls.
    def include?(error) = replayed?(error) || unsaved?(error)

    # The errors that retry_on and discard_on may go by, if this is a step's new error or follows a cancellation.
    # Otherwise a refund that fails would be discarded for the error that it makes up for.
    def to_handle(error) = (own_chain(error) if unsaved?(error) || @cancellation.met?)

    # Why a retry would be of no use after this error, or nil.
    def final(error)
      name = @saved[error] or return
      "step #{name.inspect} has failed with #{Outcome.summary(error)}. The job continued past it, so every run " \
        "raises it again: to try the step again, use Queen.forget_failure and retry the job, or " \
        "#{['queen', 'dead', @delivery.queue, @delivery.message_id, '--retry', '--forget', name].shelljoin}"
    end

    def save_all(step = nil, round = nil, aside = nil)
      # Two threads would both save the first failure, and then drop the second unsaved.
      @saving.synchronize do
        while (name, error, failed_aside = @unsaved.first)
          json = StepError.dump(*own_chain(error))
          options = { aside: failed_aside || nil, next: ({ step:, round: } if step && !aside && !failed_aside) }
          Transactions.stepping { |pool| @calls.save_failure(name, number(name), json, pool, **options) }
          note_saved(*@unsaved.shift.first(2))
        end
      end
    end

    private

    def number(name) = @counts[name] + 1

    def meet_cancellation(name)
      @counts[name] += 1
      @cancellation.meet(name)
    end

    def note_saved(name, error)
      @counts[name] += 1
      @saved[error] = name
    end

    # An error that is raised in a rescue clause has the caught one as its last cause.
    def own_chain(error)
      chain = [error]
      chain << error while (error = error.cause) && !replayed?(error) && chain.none? { _1.equal?(error) }
      chain
    end

    def replayed?(error) = @saved.key?(error) || error.is_a?(Cancelled)
    def unsaved?(error) = @unsaved.any? { |_, each| each.equal?(error) }
  end
end
