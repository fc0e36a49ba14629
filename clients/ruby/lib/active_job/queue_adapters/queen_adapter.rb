# frozen_string_literal: true

module ActiveJob
  module QueueAdapters
    # Enqueues jobs in Active Record's current transaction.
    #
    #   config.active_job.queue_adapter = :queen
    class QueenAdapter
      # Rails 7.2 asks. To wait for the commit would lose the job if the process died just then.
      def enqueue_after_transaction_commit?
        false
      end

      def enqueue(job)
        enqueue_at(job, nil)
      end

      def enqueue_at(job, timestamp)
        if job.queen.equal?(Queen::Delivery.current)
          job.queen.follow_with(successor(job, timestamp))
        else
          insert([job], [new_job(job, timestamp)])
        end
      end

      def enqueue_all(jobs)
        insert(jobs, jobs.map { |job| new_job(job, job.scheduled_at) }) if jobs.any?
        jobs.each { |job| job.try(:successfully_enqueued=, true) }.size
      end

      # Continuations ask at each checkpoint.
      def stopping?(_job = nil)
        Queen::Delivery.current&.stopping? || false
      end

      def flow_job(job) = new_job(job, job.scheduled_at) # :nodoc:

      private

      def insert(jobs, new_jobs)
        Queen::NewJob.insert(new_jobs) do |rows|
          jobs.zip(rows) do |job, row|
            job.provider_job_id = row.fetch("message_id")
            job.queen_duplicate = row.fetch("duplicate")
          end
        end
      end

      def successor(job, time)
        delay = time ? time.to_f - Time.now.to_f : 0
        moves = job.queen_redefined? || delay > Queen::Outcome::LONGEST_DELAY
        in_flow = stay_in_flow(job, moves)
        Queen::Successors::Request.new(job: new_job(job, time, job.queen.idempotency_key), error: job.queen_error,
                                       delay:, moves: moves && !in_flow, in_flow:, paused: job.queen_paused?)
      end

      # Steps, signals and links belong to the job's id and queue, so a new job would have none of them.
      def stay_in_flow(job, moves)
        steps = job.queen.steps
        return steps.in_flow? unless moves
        return false unless steps.in_flow? || steps.signalled?

        Queen::Notice.once "#{job.class}: the retry of a job of a flow keeps its queue, key, dedup_key and " \
                           "max_attempts, and waits at most a year"
        job.queue_name = job.queen.queue
        true
      end

      def new_job(job, time, idempotency_key = nil)
        options = job.queen_options
        return Queen::NewJob.without_options(job) unless time || idempotency_key || options.any?

        headers = options[:headers].to_h.stringify_keys.except(Queen::Successors::HEADER)
        if idempotency_key
          headers.merge!(Queen::Successors::HEADER => idempotency_key, Queen::Successors::COUNT => 0)
          steps = job.queen_steps_done
          # The server does not count a pause.
          counted = true if !job.queen_paused? || job.queen.headers.key?(Queen::Successors::COUNT)
        end
        Queen::NewJob.of_active_job(job, job.serialize, { **options, headers:, deliver_at: time },
                                    idempotency_key:, counted:, steps:)
      end
    end
  end
end
