# frozen_string_literal: true

module Queen
  class Worker
    # The worker's own lines go to the application's log, and to the terminal or journal of whoever started it.
    module Log
      class << self
        def info(text)
          write(:info, text)
        end

        def warn(text)
          write(:warn, text)
        end

        private

        def write(level, text)
          line = "[queen] #{text.scrub.strip.gsub(/\s*\n\s*/, ' ').gsub(/[[:cntrl:]]/) { |char| char.dump[1..-2] }}"
          Rails.logger&.public_send(level, line)
          $stderr.write("#{line}\n") unless ActiveSupport::Logger.logger_outputs_to?(Rails.logger, $stdout, $stderr)
        rescue IOError, SystemCallError
          # A closed terminal is no reason to stop working.
          nil
        end
      end
    end
  end
end
