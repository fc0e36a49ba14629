# frozen_string_literal: true

module Queen
  class Worker
    # What a job or consumer has committed by itself, or tried to. A failover or crash can lose that and keep the
    # lease, so the server checks.
    class OwnCommits
      # Version 1.3 gives no server_run, and cannot check.
      def initialize(server_run)
        @server_run = server_run
        @steps = []
      end

      # For the report of an outcome or a heartbeat, as JSON.
      def all = dump(completed: @completed, **partial)

      # For a call that builds on them, as JSON.
      def earlier = dump(**partial)

      # Notes the completion of the job, or of messages up to the offset, and returns what that builds on.
      def ending(offset)
        earlier.tap { offset ? @acked = [*@acked, offset].max : @completed = true }
      end

      # A step that is saved with a checked lease vouches for the earlier ones, which keeps the list short.
      def saving(step, failure = nil)
        vouched_for = @steps
        yield.tap { @steps = (@steps - vouched_for) | [{ step:, failure: }] }
      end

      private

      def partial = { acked: @acked, steps: @steps.presence }

      def dump(**fields)
        Codec.generate({ server_run: @server_run, **fields.compact }) if @server_run && fields.values.any?
      end
    end
  end
end
