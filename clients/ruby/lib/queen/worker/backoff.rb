# frozen_string_literal: true

module Queen
  class Worker
    # A run of failed calls, and the pause after them. It doubles each time, and is a little random, so that workers do
    # not return all at once.
    class Backoff
      include Clock

      FIRST = 0.1
      LONGEST = 5.0
      # libpq gives no SQLSTATE for a login, and the server may speak another language.
      REFUSAL = /authentication failed|no password supplied|auth?entifi|autentica|подлинност|認証|认证/i

      attr_reader :reason

      def initialize
        reset
      end

      def reset
        @pause = FIRST
        @reason = @refused_at = nil
      end

      # Returns the pause. Rails blames the password for any error that has the user's name in it, so the cause counts.
      def failed(reason, longest = LONGEST, error: nil)
        Log.warn(reason) unless reason == @reason
        @reason = reason
        words = [error, error&.cause].grep(PG::Error).map { _1.message.b }.join.force_encoding(Encoding::UTF_8)
        @refused_at = words.scrub.match?(REFUSAL) ? @refused_at || now : nil
        pause = [@pause, longest].min * rand(0.5..1.0)
        @pause = [@pause * 2, LONGEST].min
        pause
      end

      def refused_for?(seconds)
        now > (@refused_at || Float::INFINITY) + seconds
      end
    end
  end
end
