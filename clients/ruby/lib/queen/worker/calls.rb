# frozen_string_literal: true

module Queen
  class Worker
    # The statements that take, keep and complete leases.
    class Calls
      include Clock

      COLUMNS = "queue, message_id, message, encode(payload, 'base64') AS payload, headers, attempt, " \
                "queen.idempotency_key(message_id, headers) AS idempotency_key"

      # Whether a first attempt is the last matters only to a worker that prefetches ($6). The lock_timeout is for the
      # completions, and is longer than elsewhere, since a rollback counts against the jobs that were already taken.
      DEQUEUE = <<~SQL.freeze
        WITH taken AS (
          SELECT * FROM queen.dequeue_any(CASE WHEN set_config('lock_timeout', '1s', true) <> '' THEN $1::text[] END,
            $2, in_order => $3, message_ids => $4::uuid[], receipts => $5::uuid[])
        ), limits AS (
          SELECT jsonb_object_agg(d.queue, d.options -> 'max_delivery_attempts') AS attempts
          FROM (SELECT DISTINCT queue FROM taken WHERE attempt > 1 OR attempt = 1 AND $6) q, queen.describe_queues(q.queue) d
        )
        SELECT #{COLUMNS}, receipt AS token,
          greatest(1, extract(epoch FROM visible_until - clock_timestamp())) AS duration,
          attempt >= coalesce(substring(headers ->> 'queen_max_attempts' FROM '^[1-9][0-9]{0,4}$'),
            (SELECT attempts FROM limits) ->> queue)::int AS last_attempt
        FROM taken
      SQL

      POP = <<~SQL.freeze
        SELECT #{COLUMNS}, lease AS token, consumer_group, partition, msg_offset,
          greatest(1, extract(epoch FROM lease_until - clock_timestamp())) AS duration, attempt >= $5 AS last_attempt
        FROM queen.pop($1, $2, $3, max_partitions => $4)
      SQL

      RENEW = <<~SQL.freeze
        SELECT CASE WHEN id IS NULL THEN queen.extend_all(ARRAY[token], span) <> '{}'
          ELSE queen.change_visibility(id, token, span) IS NOT NULL END AS held
        FROM unnest($1::uuid[], $2::uuid[], $3::interval[]) l (id, token, span)
        WHERE #{Session::SHORT_LOCK_TIMEOUT}
      SQL

      def initialize(session)
        @session = session
      end

      # Completes jobs and takes the next in one commit. Returns the new leases, and the jobs that came too late.
      def dequeue(queues, count, completed, in_order:, prefetch:)
        asked_at = now
        rows = @session.query(DEQUEUE, queues, count, in_order, completed.map(&:message_id), completed.map(&:token),
                              prefetch)
        taken, late = rows.partition { |row| row["token"] }
        late_ids = late.pluck("message_id")
        [taken.map { |row| Lease.new([row], asked_at) }, completed.select { |job| late_ids.include?(job.message_id) }]
      end

      def pop(log, count, partitions)
        asked_at = now
        rows = @session.query(POP, log.queue, log.group, count, [partitions, 1000].min, log.max_deliveries)
        rows.group_by { |row| row["token"] }.values.map { |some| Lease.new(some, asked_at, log.consumer) }
      end

      # Returns the jobs that came too late.
      def acknowledge(jobs)
        rows = @session.query("SELECT queen.acknowledge_batch($1::uuid[], $2::uuid[]) AS done " \
                              "WHERE #{Session::SHORT_LOCK_TIMEOUT}",
                              jobs.map(&:message_id), jobs.map(&:token))
        jobs.reject.with_index { |_, index| rows[index]["done"] == "t" }
      end

      def renew(leases)
        asked_at = now
        rows = @session.query(RENEW, leases.map { |lease| lease.message_id unless lease.log? }, leases.map(&:token),
                              leases.map { |lease| Codec.interval(lease.duration) })
        leases.zip(rows) { |lease, row| row["held"] == "t" ? lease.renewed(asked_at) : lease.lost }
      rescue PG::LockNotAvailable
        leases.one? ? leases.first.locked(asked_at) : leases.each { |lease| renew([lease]) }
      end

      # Returns the queues that are likely to have a message, each with its group.
      def wait(queues, groups, timeout)
        row = @session.query("CALL queen.wait_any($1::text[], $2::text[], $3::interval)",
                             queues, groups, Codec.interval(timeout)).first
        ready, ready_groups = row.values.map { |array| PG::TextDecoder::Array.new.decode(array || "{}") }
        ready.zip(ready_groups)
      end
    end
  end
end
