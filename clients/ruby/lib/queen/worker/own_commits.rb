# frozen_string_literal: true

module Queen
  class Worker
    # What a job or consumer has committed by itself, or tried to. A failover or crash can lose that and keep the
    # lease, so the server checks.
    class OwnCommits
      # A test helper's delivery has no server_run, since it commits nothing.
      def initialize(server_run)
        @server_run = server_run
        @steps = []
        @acks = []
        @before = {}
      end

      # For the report of an outcome or a heartbeat, as JSON.
      def all = dump(completed: @completed, acked: @acked, steps: @steps.presence)

      # For a call that builds on them, as JSON. A step that is tried again builds on the same as at first.
      def earlier(step = nil) = dump(steps: @before.fetch(step, @steps).presence)

      # Notes the completion of the job, or of messages up to the offset, and returns what that builds on.
      def ending(offset)
        return earlier.tap { @completed = true } unless offset

        acked = @acked && @acked >= offset ? @acks.select { _1 < offset }.max : @acked
        @acks << offset
        @acked = [*@acked, offset].max
        dump(acked:)
      end

      # A step that is saved with a checked lease vouches for the earlier ones, which keeps the list short.
      def note(step, failure = nil, saved: false)
        before = @before[step] ||= @steps
        @steps = (saved ? @steps - before : @steps) | [{ step:, failure: }]
      end

      # The step's commit has failed, so it is not missed, and vouches for nothing.
      def forget(step)
        @steps = (@steps | @before.delete(step).to_a) - [{ step:, failure: nil }]
      end

      private

      def dump(**fields)
        Codec.generate({ server_run: @server_run, **fields.compact }) if @server_run && fields.values.any?
      end
    end
  end
end
