# frozen_string_literal: true

module Queen
  # How a delivery ends: its kind is an outcome of queen.worker_report.
  class Outcome
    LONGEST_DELAY = 365 * 24 * 3600
    MESSAGE_LENGTH = 4000
    BACKTRACE_LENGTH = 50
    CAUSES = 3
    PAUSED = "it continues from its last checkpoint"

    # The error is what the application's code has let escape, if anything.
    attr_reader :kind, :error

    class << self
      # Code that returns completes its job, unless it has asked for a retry. A discarded job still counts as failed.
      def of_return(delivery)
        # The server ignores this if the job is waiting already.
        return new(:requeue, delivery, **revision(delivery.checkpoint || {})) if delivery.awaited
        return of_retry(delivery, *delivery.successors) if delivery.successors.any?
        return new(:complete, delivery, error: describe(delivery.rescued)) if delivery.rescued

        new(:complete, delivery, result: delivery.result)
      end

      def of_error(delivery, error)
        kept = revision(delivery.checkpoint || {})
        case error
        when TimeLimitExceeded then new(:retry, delivery, error, **kept)
        when Interrupt then new(:interrupt, delivery, error)
        when Postpone
          new(:postpone, delivery, error, delay: bounded(error.delay) || 0, error: text_of(error), **kept)
        when Retry then new(:retry, delivery, error, delay: bounded(error.delay), **kept)
        when DecodeError then of_unreadable(delivery, error)
        when Fail then new(:fail, delivery, error)
        else delivery.retries_exhausted ? new(:fail, delivery, error) : new(:retry, delivery, error, **kept)
        end
      end

      def summary(error)
        "#{error.class}: #{text_of(error)}"
      end

      # The class and message of the error, then its stack, and the same for its causes.
      def describe(error)
        errors = Enumerator.produce(error) { |each| each.cause or raise StopIteration }.take(CAUSES + 1)
        errors.map { |each| [summary(each), *stack_of(each)].join("\n  ") }.join("\nCaused by ")
      end

      private

      # A log's message waits for a worker that can read it, or its successors would overtake it.
      def of_unreadable(delivery, error) = new(delivery.offset ? :retry : :fail, delivery, error, error: text_of(error))

      def of_retry(delivery, first, *others)
        error = first.error ? describe(first.error) : "the job has called retry_job"
        return new(:replace, delivery, error:, send: sends(delivery, delivery.successors)) if first.moves

        fields = { delay: bounded(first.delay), send: sends(delivery, others), **revision(first.job.fields) }
        fields.delete(:dedup_key) if first.paused || first.in_flow
        # A pause has made progress, and many postponements in a row would be a problem.
        return new(:requeue, delivery, error: PAUSED, **fields) if first.paused

        new(:retry, delivery, error:, extra_attempt: true, **fields)
      end

      def revision(fields)
        fields.slice(:message, :headers).transform_values { |value| Codec.generate(value) }
              .merge(fields.slice(:payload, :priority, :ttl, :dedup_key))
      end

      # In another queue, a job that has long ended may still hold the dedup_key, and the retry would be lost.
      def sends(delivery, successors)
        jobs = successors.map do |successor|
          fields = { queue: successor.job.queue, **successor.job.fields }
          fields[:queue] == delivery.queue ? fields : fields.except(:dedup_key, :on_duplicate)
        end
        Codec.generate(jobs) if jobs.any?
      end

      def bounded(seconds)
        seconds.clamp(0, LONGEST_DELAY).round(3) if seconds && !seconds.to_f.nan?
      end

      def text_of(error)
        storable(message_of(error))[0, MESSAGE_LENGTH]
      end

      def stack_of(error)
        Array(error.backtrace).first(BACKTRACE_LENGTH).map { |line| storable(line) }
      end

      def message_of(error)
        error.message
      rescue StandardError, ScriptError, SystemStackError
        "(its message cannot be read)"
      end

      # PostgreSQL's text takes neither NUL nor invalid UTF-8.
      def storable(text)
        Codec.utf8(text.to_s).scrub.gsub("\0") { "\\0" }
      end
    end

    # An error's message is the application's code, which may query or be slow, so it is read in the job's thread.
    def initialize(kind, delivery, error = nil, **fields)
      @kind = kind
      @error = error
      @fields = fields.merge(delivery.offset ? { offset: delivery.offset } : { id: delivery.message_id }).compact
      @fields[:error] ||= Outcome.describe(error) if error
    end

    def delay = @fields[:delay]

    def reason
      @fields[:error]&.lines&.first
    end

    # The server reads a completion fastest with its keys in this order.
    def report(lease, committed = nil, ran_us = nil)
      { **@fields.slice(:id), lease:, outcome: kind, **@fields, committed:, ran_us: }.compact
    end
  end
end
