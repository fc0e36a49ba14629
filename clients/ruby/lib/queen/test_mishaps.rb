# frozen_string_literal: true

module Queen
  # Cancels a test's jobs, or times them out, when they come to a step or wait.
  class TestMishaps
    WAITS = "SELECT step FROM queen.list_steps($1, $2::uuid, '{\"only\": \"steps\", \"max_rows\": 10000}') " \
            "WHERE state IN ('waiting', 'pending')"

    def initialize(cancel_at, time_out)
      @cancel_at, @time_out = [cancel_at, time_out].map { _1 && Codec.name(_1) }
      @missed = { cancel_at: @cancel_at, time_out: @time_out }.compact
    end

    def any? = [@cancel_at, @time_out].any?

    # A job is about to begin a step, or a wait that has not ended. As in a worker, a heartbeat tells if it must stop.
    def before(name, round, delivery)
      return unless @cancel_at == (round > 1 ? "#{name}##{round}" : name)

      cancel(delivery.queue, delivery.message_id)
      answer = Worker::Protocol.new(Database).report([delivery.lease.report]).dig("answers", 0)
      delivery.lease.signal unless answer["status"] == "held"
    end

    # A step without a limit can only run into the job's, which ends the attempt.
    def before_work(name, time_limit)
      return unless name == @time_out

      @missed.delete(:time_out)
      raise StepTimeout, StepLimit.reason(name, time_limit) if time_limit

      raise TimeLimitExceeded, "step #{name.inspect} ran into the job's time limit"
    end

    # For a job that waits. The server names a later round as "approval#2".
    def strike(queue, id)
      names = Database.query(WAITS, queue, id).pluck("step")
      return cancel(queue, id) if names.include?(@cancel_at)
      return unless names.include?(@time_out)

      @missed.delete(:time_out)
      Database.query("SELECT queen.run_job($1, $2::uuid)", queue, id)
    end

    def check
      raise Error, "no job came to an unfinished step or wait named #{@missed.values.first.inspect}" if @missed.any?
    end

    private

    def cancel(queue, id) = Queen.cancel_job(queue, id).tap { @missed.delete(:cancel_at) }
  end
end
