# frozen_string_literal: true

module Queen
  # Fits Active Job's handling of errors to a queue that has retries and verdicts of its own.
  module JobFailures
    # Prepended to ActiveJob::Continuable, which resumes a job after any error if it has made progress.
    module Resumption
      private

      # Rails serializes a job here to resume it, while its callbacks' context, such as a tenant, is still set.
      def continue
        super
      rescue Verdict, TimeLimitExceeded, StepAttempts::Failed
        @queen_state = queen_state if @queen && continuation.advanced?
        raise
      end

      def resume_job(reason)
        error = reason.is_a?(Hash) ? reason[:exception] : reason
        raise error if [Verdict, Lost, Cancelled].any? { error.is_a?(_1) }

        @queen_paused = error.is_a?(ActiveJob::Continuation::Interrupt)
        @queen_rescued = error unless @queen_paused
        super.tap { Notice.report(error, handled: true) if @queen && !@queen_paused }
      rescue ActiveJob::Continuation::ResumeLimitError
        queen.retries_exhausted = true
        raise
      ensure
        @queen_paused = @queen_rescued = nil
      end
    end

    def perform_now
      super.tap { @queen&.steps&.check_end }
    rescue Exception => e # rubocop:disable Lint/RescueException
      raise unless @queen

      error = @queen.steps.verdict(e) || e
      queen_failed(error)
      # A step's error is itself the cause of what has unwound the run.
      raise error, cause: error.equal?(@queen.steps.failed_with) ? error.cause : e unless error.equal?(e)

      raise
    end

    # Active Job does not tell the adapter why it retries.
    def retry_job(options = {})
      @queen_last_error = options[:error] || @queen_rescued
      @queen&.steps&.verdict(@queen_last_error)&.then { raise _1 }
      raise queen_error if queen_error && queen_attempts_spent?

      super
    end

    # A handler of rescue_from may call retry_job without passing the error.
    def rescue_with_handler(exception)
      @queen_rescued = exception = queen_unwrap(exception)
      return if exception.is_a?(Verdict) || exception.is_a?(Interrupt)
      return if @queen&.steps&.to_handle(exception)&.none? { handler_for_rescue(_1) }

      queen_recount
      super.tap { |handled| @queen&.rescued = exception if handled }
    ensure
      @queen_rescued = nil
    end

    def queen_error # :nodoc:
      @queen_last_error if @queen_last_error.is_a?(Exception)
    end

    # Whether a continuation is being resumed without having failed.
    def queen_paused? = @queen_paused || false # :nodoc:

    def queen_continuation? = is_a?(Resumption) # :nodoc:

    # Whether a continuation has yet to store how far it had come, here or at this wait.
    def queen_unsaved_progress?(wait = nil) # :nodoc:
      queen_continuation? && continuation.started? && (wait.nil? || @queen_data["queen_wait"] != wait)
    end

    # A retry notes how many steps were done, since a run that gets further may end without writing the message.
    def queen_steps_done # :nodoc:
      [@queen.steps.passed, queen_steps_before].max.nonzero? if @queen
    end

    def queen_keep_progress(wait = nil, state = queen_state) # :nodoc:
      data = @queen_data.merge(state, { "queen_wait" => wait }.compact)
      @queen.checkpoint = Envelope.seal(Codec.dump_job(data))
    end

    private

    # Active Job wraps any error in loading the arguments, so discard_on would take an outage for a deleted record,
    # and likewise a model that only the next deployment has.
    def queen_unwrap(error)
      return error unless @queen && error.is_a?(ActiveJob::DeserializationError)

      Database.failure_behind(error) || Database.chain(error).find { _1.instance_of?(NameError) } || error
    end

    def queen_attempts_spent? = @queen&.steps&.last_attempt

    # After a step's last attempt, retry_on gives up as it does after its own, and calls its block.
    def queen_recount
      self.exception_executions = {} if queen_progress?
      self.exception_executions = Hash.new(StepAttempts::MOST * 1000) if queen_attempts_spent?
    end

    def queen_steps_before = @queen_data.dig("queen", "steps").to_i

    # Whether a step was saved since Active Job's last retry, so that retry_on counts anew.
    def queen_progress?
      @queen && (@queen.steps.advanced? || @queen.steps.passed > queen_steps_before)
    end

    # All that Rails or the class adds to a plain job is state, but a wait or verdict counts as no resumption.
    def queen_state
      serialize.except("resumptions", *ActiveJob::Core.instance_method(:serialize).bind_call(self).keys)
    end

    def queen_failed(error)
      return queen_discard(error) if @queen.fatal?(error)
      return unless error.is_a?(Verdict) || error.is_a?(TimeLimitExceeded) || @queen.steps.failed_with
      return unless queen_continuation? && continuation.advanced?

      queen_keep_progress(nil, @queen_state || serialize.slice("continuation", "attributes"))
    end

    # An error in after_discard must not bring the job back.
    def queen_discard(error)
      @queen.retries_exhausted = true
      @queen_dying = true
      run_after_discard_procs(error) if respond_to?(:after_discard_procs) && !@queen_discarded
    end

    # Active Job calls this for each error that nothing handles, although queen will retry the job.
    def run_after_discard_procs(exception)
      return if @queen ? !(@queen_rescued || @queen_dying) : [Retry, Postpone, Interrupt].any? { exception.is_a?(_1) }

      @queen_discarded = true
      super
    end
  end
end
