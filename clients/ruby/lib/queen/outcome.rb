# frozen_string_literal: true

module Queen
  # How a delivery ends: its kind is :complete, :retry, :postpone, :fail or :give_back.
  class Outcome
    LONGEST_DELAY = 365 * 24 * 3600
    MESSAGE_LENGTH = 4000
    BACKTRACE_LENGTH = 50
    CAUSES = 3

    attr_reader :kind, :delivery, :error, :error_text

    class << self
      def of_error(delivery, error)
        kind = case error
               when Interrupt then :give_back
               when Postpone then :postpone
               when Retry then :retry
               when Fail then :fail
               else delivery.retries_exhausted ? :fail : :retry
               end
        new(kind, delivery, error)
      end

      def summary(error)
        "#{error.class}: #{storable(message_of(error))[0, MESSAGE_LENGTH]}"
      end

      # The class and message of the error, then its stack, and the same for its causes.
      def describe(error)
        errors = Enumerator.produce(error) { |each| each.cause or raise StopIteration }.take(CAUSES + 1)
        errors.map { |each| [summary(each), *stack_of(each)].join("\n  ") }.join("\nCaused by ")
      end

      private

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
    def initialize(kind, delivery, error = nil)
      @kind = kind
      @delivery = delivery
      @error = error
      @error_text = Outcome.describe(error) if %i[retry fail].include?(kind)
    end

    def delay
      seconds = error.delay if error.is_a?(Retry) || error.is_a?(Postpone)
      seconds.clamp(0, LONGEST_DELAY) if seconds && !seconds.nan?
    end
  end
end
