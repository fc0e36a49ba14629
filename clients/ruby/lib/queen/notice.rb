# frozen_string_literal: true

module Queen
  # The gem's own lines go to the application's log, and to its terminal or journal.
  module Notice
    @given = Concurrent::Set.new

    class << self
      # For a slip that each call would repeat.
      def once(text, slip = text)
        write(:warn, text) if @given.add?(slip)
      end

      def write(level, text)
        line = "[queen] #{text.scrub.strip.gsub(/\s*\n\s*/, ' ').gsub(/[[:cntrl:]]/) { |char| char.dump[1..-2] }}"
        Rails.logger&.public_send(level, line)
        $stderr.write("#{line}\n") unless ActiveSupport::Logger.logger_outputs_to?(Rails.logger, $stdout, $stderr)
      rescue StandardError
        # A closed terminal or a broken logger is no reason to stop working.
        nil
      end

      # Tells the error trackers, which Rails has from version 7.0 on.
      def report(error, handled: false, **context)
        Rails.try(:error)&.report(error, handled:, context:)
      rescue StandardError => e
        write(:warn, "an error tracker has raised #{e.class}")
      end
    end
  end
end
