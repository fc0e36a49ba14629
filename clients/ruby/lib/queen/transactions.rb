# frozen_string_literal: true

module Queen
  # Ties a call to the application's open transactions, whichever pools they are in. Each method yields the pool to use.
  module Transactions
    REPEAT = "leave the call out, and make the work safe to repeat with queen.idempotency_key"
    INSIDE = "begin that transaction inside the step, and make its work safe to repeat"
    LATER = "make the call after the commit"

    class << self
      # A send that no transaction can hold waits until one can, or all have committed. Then this returns nil.
      def sending(function, &write)
        open = open_for(function)
        pool = Pools.joining(open, function)
        return yield OwnTransaction.for_send(pool) if pool
        raise TransactionError, obstacle("a job or message", open) if mode == "raise" && !test_only?(open, function)

        # An outage found now still rolls the data back.
        Database.query("SELECT 1")
        defer(open, function, write)
      end

      # To complete after the commit would not be exactly once.
      def completing(&write)
        open = open_for("complete")
        pool = Pools.joining(open, "complete")
        return yield pool if pool
        raise TransactionError, "#{obstacle('queen.complete!', open)}: #{REPEAT}" unless test_only?(open, "complete")

        defer(open, "complete", write)
        true
      end

      # A step that is saved apart from the transaction around it would outlast that one's rollback.
      def stepping
        open = open_for("save_step")
        pool = Pools.joining(open, "save_step") || (Pools.home if test_only?(open, "save_step"))
        pool ? yield(pool) : raise(TransactionError, "#{obstacle('queen.step', open)}: #{INSIDE}")
      end

      # Whether a rollback could yet undo what is written now, in any database.
      def open?
        Pools.in_transaction.any? do |connection|
          mode == "ignore" ? connection.pool.equal?(Pools.home) : Pools.relation(connection, "save_step") != :read_only
        end
      end

      # One transaction of the model's pool, in which the block will complete its message.
      def whole(model, &block)
        if model.connection_pool.with_connection { Pools.relation(_1, "complete") } != :joinable
          raise Fail, "queen_exactly_once cannot commit with #{model}, which has another database or tenant, or a " \
                      "role without the right: name another model with using:, or #{REPEAT}"
        end
        OwnTransaction.run(model.connection_pool, &block)
      end

      # Most models use the pool of ActiveRecord::Base.
      def check_step(pool)
        return if mode == "ignore" || !pool.equal?(Pools.home) || pool.equal?(Pools.home(ActiveRecord::Base))

        Notice.once "a step's transaction covers only the pool of #{Queen.config.connection_class}, so a failed or " \
                    "repeated step keeps its other writes: make them safe to repeat, for instance with queen.step_key"
      end

      # A cancellation cannot wait, since the caller needs its answer and the job might start meanwhile.
      def cancelling
        open = open_for("cancel_job")
        unless Pools.joining(open, "cancel_job") || test_only?(open, "cancel_job")
          raise TransactionError, obstacle("Queen.cancel_job", open) if mode == "raise"

          Notice.once "#{obstacle('Queen.cancel_job', open)}, so it may outlast a rollback: #{LATER}"
        end
        yield OwnTransaction.for_send(nearest(open, "cancel_job"))
      end

      # A transaction sees the jobs and steps that it has added, and does not wait for its own locks.
      def reading(function = "get_job")
        yield nearest(open_for(function), function)
      end

      private

      def mode = Configuration.choice(:other_transactions)

      # The connections whose transactions a call must commit with.
      def open_for(function)
        return [] if mode == "ignore"

        Pools.in_transaction.reject { |connection| Pools.relation(connection, function) == :read_only }
      end

      def nearest(open, function)
        pools = open.filter_map { |connection| Pools.joining([connection], function) }
        pools.one? ? pools.first : Pools.home
      end

      # Whether the call would join the transaction, were this not a transactional test.
      def test_only?(open, function)
        open.one? && Pools.relation(open.first, function) == :joinable
      end

      def defer(open, function, write, partly_committed: false)
        AfterCommit.new(open, partly_committed:) do
          rest = open_for(function)
          pool = Pools.joining(rest, function)
          pool ? OwnTransaction.deliver(pool, write) : defer(rest, function, write, partly_committed: true)
        end
        nil
      end

      def obstacle(what, open)
        return "#{what} cannot commit with the transactions of several pools, #{Pools.names(open)}" if open.many?

        "#{what} cannot commit with a transaction of #{Pools.names(open)}, " \
          "which has another database or tenant, or a role without the right"
      end
    end
  end
end
