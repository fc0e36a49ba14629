# frozen_string_literal: true

module Queen
  # Cancels a test's jobs, or times them out, when they come to a step or wait.
  class TestMishaps
    WAITS = "SELECT step FROM queen.list_steps($1, $2::uuid, '{\"only\": \"steps\", \"max_rows\": 10000}') " \
            "WHERE state IN ('waiting', 'pending')"

    def initialize(cancel_at, time_out)
      @cancel_at, @time_out = [cancel_at, time_out].map { _1 && Codec.name(_1) }
      @missed = [@cancel_at, @time_out].compact
      @timed_out = Set.new
    end

    def any? = [@cancel_at, @time_out].any?
    def visit(name) = @missed.delete(name)
    def times_out?(name) = name == @time_out

    # A job is about to begin a step, or a wait that has not ended. As in a worker, a heartbeat tells if it must stop.
    def before(name, delivery)
      return unless name == @cancel_at

      Queen.cancel_job(delivery.queue, delivery.message_id)
      answer = Worker::Protocol.new(Database).report([delivery.lease.report]).dig("answers", 0)
      delivery.lease.signal unless answer["status"] == "held"
    end

    # For a job that waits. It times out only once, or a loop of reminders would never end.
    def strike(queue, id)
      names = Database.query(WAITS, queue, id).map { _1["step"].sub(/#\d+\z/, "") }.each { visit(_1) }
      return Queen.cancel_job(queue, id) if names.include?(@cancel_at)
      return unless names.include?(@time_out) && @timed_out.add?(id)

      Database.query("SELECT queen.run_job($1, $2::uuid)", queue, id)
    end

    def check
      raise Error, "no job came to a step or wait named #{@missed.first.inspect}" if @missed.any?
    end
  end
end
