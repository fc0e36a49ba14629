# frozen_string_literal: true

module Queen
  class Worker
    # Records the outcomes that are more than the completion of a job.
    class Recorder
      def initialize(session)
        @session = session
      end

      # Returns false if it must be tried again. One lease's trouble must not keep the others waiting.
      def record(lease)
        outcome = lease.outcome
        recorded = lease.log? ? record_log(lease.token, outcome) : record_job(lease.token, outcome)
        recorded ? report(outcome) : late(lease)
        true
      rescue PG::Error => e
        raise if !@session.connected? || Database.explain(e)

        Log.warn "the result of #{name_of(outcome.delivery)} will be recorded later: #{e.message}"
        false
      end

      def late(lease)
        name = name_of(lease.outcome.delivery)
        if !lease.completing?
          Log.warn "#{name} was cancelled or has lost its lease, so its result does not count"
        elsif lease.retry_after_completion?
          Log.warn "#{name} is not retried, since it has called queen.complete!"
        end
      end

      # Returns whether the job was still this worker's.
      def record_job(receipt, outcome)
        job = [outcome.delivery.message_id, receipt]
        case outcome.kind
        when :complete then complete(job, outcome.delivery)
        when :give_back then done?("SELECT queen.requeue($1, $2)", *job)
        when :postpone then done?("SELECT queen.postpone($1, $2, $3)", *job, Codec.interval(outcome.delay || 0))
        when :fail then failure("SELECT queen.fail($1, $2, $3)", job, outcome)
        else failure("SELECT queen.retry($1, $2, $3, $4)", [*job, delay_of(outcome)], outcome)
        end
      end

      private

      def record_log(lease, outcome)
        offset = outcome.delivery.offset
        case outcome.kind
        when :complete then done?("SELECT queen.ack($1) >= 0", lease)
        when :give_back, :postpone then release(lease, offset)
        else failure("SELECT queen.nack($1, $2, $3, dead => $4, error => $5) IS NOT NULL",
                     [lease, offset, delay_of(outcome), outcome.kind == :fail], outcome)
        end
      rescue PG::InvalidParameterValue
        # The consumer completed the message itself before it raised.
        release(lease, 0)
      rescue PG::Error => e
        Session.sqlstate(e) == "QN001" ? false : raise
      end

      # Completes the messages before the offset, and gives the others back.
      def release(lease, offset)
        @session.transaction do
          done?("SELECT queen.ack($1, $2) >= 0", lease, offset - 1) if offset.positive?
          done?("SELECT queen.release_all(ARRAY[$1::uuid]) >= 0", lease)
        end
      end

      def failure(sql, values, outcome)
        done?(sql, *values, outcome.error_text)
      rescue PG::UntranslatableCharacter
        done?(sql, *values, outcome.error_text.encode("US-ASCII", undef: :replace))
      end

      def complete(job, delivery)
        return done?("SELECT queen.acknowledge($1, $2)", *job) if delivery.successors.empty?

        @session.transaction { Successors.replace(@session, delivery, job.last) }
      rescue PG::InsufficientPrivilege, PG::WrongObjectType, PG::UndefinedObject, PG::DataException,
             PG::ProgramLimitExceeded, PG::UniqueViolation => e
        Log.warn "#{name_of(delivery)} cannot enqueue its retry, so queen retries it: #{Database.explain(e) || e}"
        record_job(job.last, Outcome.new(:retry, delivery, Database.explain(e) || e))
      end

      def delay_of(outcome)
        seconds = outcome.delay || (Retries.fallback_delay(@session, outcome.delivery) if outcome.kind == :retry)
        seconds && Codec.interval(seconds)
      end

      def done?(sql, *values)
        @session.done?(sql, *values)
      end

      def report(outcome)
        return unless %i[retry fail].include?(outcome.kind)

        what = outcome.kind == :fail ? "is a dead letter" : "failed in attempt #{outcome.delivery.attempt}"
        Log.warn "#{name_of(outcome.delivery)} #{what}: #{outcome.error_text.lines.first}"
      end

      def name_of(delivery)
        "#{delivery.offset ? 'message' : 'job'} #{delivery.message_id} of #{delivery.queue.inspect}"
      end
    end
  end
end
