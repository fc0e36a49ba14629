# frozen_string_literal: true

module Queen
  class Worker
    # Writes the worker's own lines in a thread, so that a full pipe or a slow logger holds up no heartbeat.
    module Log
      # Further lines are dropped.
      BACKLOG = 10_000

      @writes = Thread::Queue.new
      @mutex = Mutex.new

      class << self
        def info(text)
          later { Notice.write(:info, text) }
        end

        def warn(text)
          later { Notice.write(:warn, text) }
        end

        def report(error, **context)
          later { Notice.report(error, **context) }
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
      end
    end
  end
end
