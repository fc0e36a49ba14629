# frozen_string_literal: true

module Queen
  class Worker
    # Ends a delivery in the application's transaction, for queen.complete! and the test helper.
    module Completion
      # A report waits for no lock, and a heartbeat holds one until it has committed.
      PAUSE = 0.02
      TRIES = 1500
      COMPLETE_CHECKED = "SELECT queen.complete($1::uuid, queen.check_lease($1::uuid, $2::uuid, $3::jsonb))"
      REFUSE = "SELECT queen.complete($1::uuid, gen_random_uuid())"
      ACK_ALL = "SELECT min(queen.ack(lease, up_to)) FROM unnest($1::uuid[], $2::bigint[]) ends (lease, up_to)"
      ACK_ALL_CHECKED = "SELECT min(queen.ack(queen.check_lease(NULL, lease, committed), up_to)) " \
                        "FROM unnest($1::uuid[], $2::bigint[], $3::jsonb[]) ends (lease, up_to, committed)"

      class << self
        # Returns whether the delivery was still this worker's, and the server has what was committed earlier.
        def call(delivery, token, committed, pool)
          if delivery.offset
            !of_partitions([token], [delivery.offset], [committed], pool).nil?
          elsif delivery.successors.any? || delivery.result
            with_outcome(delivery, token, committed, pool)
          elsif committed
            Database.value(COMPLETE_CHECKED, delivery.message_id, token, committed, pool:)
          else
            # Both are UUIDs from the server, and binding them would cost as much as the statement.
            Database.run("SELECT queen.complete('#{delivery.message_id}', '#{token}')", pool)
          end
        rescue ActiveRecord::StatementInvalid => e
          Database.sqlstate(e.cause) == "QN001" ? false : raise
        end

        # Returns the fewest messages that it has completed in a partition, or nil if one is no longer this worker's.
        def of_partitions(tokens, offsets, committed, pool)
          arrays = [tokens, offsets, *([committed] if committed.any?)].map { Codec.array(_1) }
          Database.value(committed.any? ? ACK_ALL_CHECKED : ACK_ALL, *arrays, pool:)
        rescue ActiveRecord::StatementInvalid => e
          raise unless Database.sqlstate(e.cause) == "QN001"
        end

        # Returns the server's answer.
        def report(outcome, token, pool, committed = nil)
          protocol = Protocol.new(Database::Borrowed.new(pool))
          TRIES.times do
            answer = protocol.report([outcome.report(token, committed)]).dig("answers", 0)
            next sleep(PAUSE) if answer["status"] == "locked"
            return answer if answer["status"] == "lost" || !answer["error"]

            raise Database.advise(answer["sqlstate"], answer["error"]) || Error.new(answer["error"])
          end
          raise Error, "another transaction has locked the job"
        end

        private

        # A report raises nothing for a lost lease. REFUSE does, so the work rolls back even if the job rescues Lost.
        def with_outcome(delivery, token, committed, pool)
          status = report(Outcome.of_return(delivery), token, pool, committed)["status"]
          Database.value(REFUSE, delivery.message_id, pool:) if status == "lost"
          %w[retrying done].include?(status)
        end
      end
    end
  end
end
