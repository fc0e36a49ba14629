# frozen_string_literal: true

module Queen
  # Ties a call to the application's open transactions, whichever pools they are in. Each method yields the pool to use.
  module Transactions
    class << self
      # A send that no transaction can hold waits until one can, or all have committed. Then this returns nil.
      def sending(function, &write)
        open = Pools.in_transaction
        pool = Pools.joining(open, function)
        return yield pool if pool

        unless test_only?(open, function)
          refuse_or_warn "a job or message", open, "it is sent after the commit, and has no id until then"
        end
        # An outage found now still rolls the data back.
        Database.query("SELECT 1")
        defer(open, function, write)
      end

      # To complete after the commit would not be exactly once.
      def completing(&write)
        open = Pools.in_transaction
        pool = Pools.joining(open, "acknowledge")
        return yield pool if pool

        unless test_only?(open, "acknowledge")
          raise TransactionError, "#{obstacle('queen.complete!', open)}: leave the call out, and make the work " \
                                  "safe to repeat with queen.idempotency_key"
        end
        defer(open, "acknowledge", write)
        true
      end

      # A cancellation cannot wait, since the caller needs its answer and the job might start meanwhile.
      def cancelling
        open = Pools.in_transaction
        unless Pools.joining(open, "cancel_job") || test_only?(open, "cancel_job")
          refuse_or_warn "Queen.cancel_job", open, "it may outlast a rollback"
        end
        yield nearest(open, "cancel_job")
      end

      # A transaction sees the jobs that it has added.
      def reading
        yield nearest(Pools.in_transaction, "get_job")
      end

      private

      def nearest(open, function)
        pools = open.filter_map { |connection| Pools.joining([connection], function) }
        pools.one? ? pools.first : Pools.home
      end

      # Whether the call would join the transaction, were this not a transactional test.
      def test_only?(open, function)
        open.one? && Pools.reaches?(open.first, function)
      end

      def defer(open, function, write, partly_committed: false)
        AfterCommit.new(open, partly_committed:) do
          rest = Pools.in_transaction
          pool = Pools.joining(rest, function)
          pool ? write.call(pool) : defer(rest, function, write, partly_committed: true)
        end
        nil
      end

      def refuse_or_warn(what, open, consequence)
        raise TransactionError, obstacle(what, open) if Configuration.choice(:other_transactions) == "raise"

        Notice.once "#{obstacle(what, open)}, so #{consequence} (config.queen.other_transactions)"
      end

      def obstacle(what, open)
        return "#{what} cannot commit with the transactions of several pools, #{Pools.names(open)}" if open.many?

        "#{what} cannot commit with a transaction of #{Pools.names(open)}, " \
          "which is not queen's database or whose role lacks the right"
      end
    end
  end
end
