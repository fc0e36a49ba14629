# frozen_string_literal: true

module Queen
  class Worker
    # A process that tells the server each second that a pooled worker lives, and at last that it has died. A thread
    # would not do, since a job may keep the interpreter lock. Without one, a death may only show later.
    class Witness
      include Clock

      PROGRAM = File.expand_path("witness_process.rb", __dir__)
      RESTART_INTERVAL = 60
      # A job may kill its worker, so the first ones wait so long for the witness's first call.
      START_PATIENCE = 3

      def initialize(worker_id)
        @worker_id = worker_id
        @start_at = 0
      end

      # Replaces the earlier one.
      def start(session)
        return if now < @start_at || !session.connected? || ENV["QUEEN_WITNESS"] == "off"

        close
        patience = @start_at.zero? ? START_PATIENCE : 0
        @start_at = now + RESTART_INTERVAL
        reader, @orders = IO.pipe
        @orders.puts(JSON.generate([@worker_id, session.keywords]))
        launch(reader, patience)
      rescue SystemCallError, JSON::GeneratorError, ArgumentError
        discard
      ensure
        reader&.close
      end

      def close
        suppress(IOError, SystemCallError) { @orders&.puts("leave") }
        discard
      end

      # In a child process, whose life would otherwise hide the worker's death.
      def discard
        @orders&.close
      end

      private

      def launch(orders, patience)
        IO.pipe do |reader, writer|
          Process.detach(Process.spawn({ "RUBYOPT" => nil, "RUBYLIB" => $LOAD_PATH.join(File::PATH_SEPARATOR) },
                                       RbConfig.ruby, "--disable-gems", PROGRAM,
                                       pgroup: true, in: orders, out: writer, err: IO::NULL))
          writer.close
          reader.wait_readable(patience)
        end
      end
    end
  end
end
