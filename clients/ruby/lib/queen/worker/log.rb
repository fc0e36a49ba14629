# frozen_string_literal: true

module Queen
  class Worker
    # The worker's own lines go to the application's log, and to its terminal or journal. A thread
    # writes them, so that a full pipe or a slow logger holds up no heartbeat.
    module Log
      # Further lines are dropped.
      BACKLOG = 10_000

      @writes = Thread::Queue.new
      @mutex = Mutex.new

      class << self
        def info(text)
          later { write(:info, text) }
        end

        def warn(text)
          later { write(:warn, text) }
        end

        def flush(timeout)
          written = Mailbox.new
          later { written.post }
          written.collect(timeout)
        end

        private

        def later(&block)
          @writes << block if @writes.size < BACKLOG
          @mutex.synchronize do
            next if @thread&.alive?

            @thread = Thread.new { loop { @writes.pop.call } }
            @thread.name = "queen-log"
          end
        end

        def write(level, text)
          line = "[queen] #{text.scrub.strip.gsub(/\s*\n\s*/, ' ').gsub(/[[:cntrl:]]/) { |char| char.dump[1..-2] }}"
          Rails.logger&.public_send(level, line)
          $stderr.write("#{line}\n") unless ActiveSupport::Logger.logger_outputs_to?(Rails.logger, $stdout, $stderr)
        rescue StandardError
          # A closed terminal or a broken logger is no reason to stop working.
          nil
        end
      end
    end
  end
end
