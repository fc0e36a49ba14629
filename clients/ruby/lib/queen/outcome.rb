# frozen_string_literal: true

module Queen
  # How a delivery ends: its kind is :complete, :retry, :postpone, :fail or :give_back.
  class Outcome
    LONGEST_DELAY = 365 * 24 * 3600
    MESSAGE_LENGTH = 4000
    BACKTRACE_LENGTH = 50
    CAUSES = 3

    attr_reader :kind, :delivery, :error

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

      def describe(error)
        [summary(error), *Array(error.backtrace).first(BACKTRACE_LENGTH).map { |line| storable(line) }].join("\n  ")
      end

      private

      def message_of(error)
        error.message
      rescue StandardError
        "(its message cannot be read)"
      end

      # PostgreSQL's text takes neither NUL nor invalid UTF-8.
      def storable(text)
        text = text.to_s
        text = text.dup.force_encoding(Encoding::UTF_8) if text.encoding == Encoding::BINARY
        text.encode(Encoding::UTF_8, invalid: :replace, undef: :replace).scrub.gsub("\0") { "\\0" }
      end
    end

    def initialize(kind, delivery, error = nil)
      @kind = kind
      @delivery = delivery
      @error = error
    end

    def delay
      seconds = error.delay if error.is_a?(Retry) || error.is_a?(Postpone)
      seconds.clamp(0, LONGEST_DELAY) if seconds && !seconds.nan?
    end

    # The class and message of the error, then its stack, and the same for its causes.
    def error_text
      errors = Enumerator.produce(error) { |each| each.cause or raise StopIteration }.take(CAUSES + 1)
      errors.map { |each| Outcome.describe(each) }.join("\nCaused by ")
    end
  end
end
