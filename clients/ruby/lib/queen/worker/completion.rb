# frozen_string_literal: true

module Queen
  class Worker
    # Ends a delivery in the application's transaction, for queen.complete! and the test helper.
    module Completion
      # A report waits for no lock, and a heartbeat holds one until it has committed.
      PAUSE = 0.02
      TRIES = 1500
      ACK_ALL = "SELECT min(queen.ack(lease, up_to)) FROM unnest($1::uuid[], $2::bigint[]) ends (lease, up_to)"

      class << self
        # Returns whether the delivery was still this worker's.
        def call(delivery, token, pool)
          if delivery.offset
            Database.value("SELECT queen.ack($1::uuid, $2::bigint) >= 0", token, delivery.offset, pool:)
          elsif delivery.successors.any? || delivery.result
            %w[retrying done].include?(report(Outcome.of_return(delivery), token, pool)["status"])
          else
            Database.value("SELECT queen.acknowledge($1::uuid, $2::uuid)", delivery.message_id, token, pool:)
          end
        rescue ActiveRecord::StatementInvalid => e
          Database.sqlstate(e.cause) == "QN001" ? false : raise
        end

        # Returns the fewest messages that it has completed in a partition, or nil if one is no longer this worker's.
        def of_partitions(tokens, offsets, pool)
          Database.value(ACK_ALL, Codec.array(tokens), Codec.array(offsets), pool:)
        rescue ActiveRecord::StatementInvalid => e
          raise unless Database.sqlstate(e.cause) == "QN001"
        end

        # Returns the server's answer.
        def report(outcome, token, pool)
          TRIES.times do
            answer = Protocol.new(Database::Borrowed.new(pool)).report([outcome.report(token)]).dig("answers", 0)
            next sleep(PAUSE) if answer["status"] == "locked"
            return answer unless answer["error"]

            raise Database.advise(answer["sqlstate"], answer["error"]) || Error.new(answer["error"])
          end
          raise Error, "another transaction has locked the job"
        end
      end
    end
  end
end
