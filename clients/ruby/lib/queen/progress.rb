# frozen_string_literal: true

module Queen
  # How far a job is. Heartbeats carry it to the server, which keeps it in a header.
  module Progress
    AMOUNTS = (0..10**18)
    TEXT_LENGTH = 200
    # The last millisecond of the year 9999.
    TIMES = (0..253_402_300_799_999)

    class << self
      # The text is copied, since the job may change it. A binary one may need four bytes for a character.
      def check(done, total, text)
        raise ArgumentError, "done must be a number from 0 to 1e18" unless amount?(done)
        raise ArgumentError, "total must be a number from 0 to 1e18" unless total.nil? || amount?(total)
        raise ArgumentError, "the text must be a string, not #{text.class}" unless text.nil? || text.is_a?(String)

        [done, total, text&.slice(0, 4 * TEXT_LENGTH)]
      end

      # PostgreSQL's text takes neither NUL nor invalid UTF-8.
      def dump(done, total, text)
        text &&= Codec.utf8(text).scrub[0, TEXT_LENGTH].tr("\0", "\uFFFD")
        JSON.generate({ done: done.to_f, total: total&.to_f, text: }.compact)
      end

      # A sender may have set the header to anything.
      def read(headers)
        stored = headers["queen_progress"] if headers.is_a?(Hash)
        return unless stored.is_a?(Hash) && TIMES.cover?(stored["at"])

        amounts = %w[done total].index_with { |name| stored[name] if amount?(stored[name]) }
        { **amounts, "text" => String.try_convert(stored["text"]), "at" => Time.at(0, stored["at"], :millisecond).utc }
      end

      private

      def amount?(value) = value.is_a?(Numeric) && value.real? && AMOUNTS.cover?(value)
    end
  end
end
