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

      private

      def insert(jobs, new_jobs)
        Queen::NewJob.insert(new_jobs) do |rows|
          jobs.zip(new_jobs, rows) do |job, new_job, row|
            job.provider_job_id = row.fetch("message_id")
            job.queen_duplicate = row.fetch("duplicate")
            Queen::Dedup.check(job, new_job)
          end
        end
      end

      def successor(job, time)
        Queen::Successors::Request.new(job: new_job(job, time, job.queen.idempotency_key), error: job.queen_error,
                                       delay: time ? time.to_f - Time.now.to_f : 0, redefined: job.queen_redefined?,
                                       paused: job.queen_paused?)
      end

      def new_job(job, time, idempotency_key = nil)
        options = job.queen_options
        headers = options[:headers].to_h.stringify_keys.except(Queen::Successors::HEADER)
        if idempotency_key
          headers.merge!(Queen::Successors::HEADER => idempotency_key, Queen::Successors::COUNT => 0)
          # The server does not count a pause.
          counted = true if !job.queen_paused? || job.queen.headers.key?(Queen::Successors::COUNT)
        end
        Queen::NewJob.of_active_job(job, job.serialize, { **options, headers:, deliver_at: time },
                                    idempotency_key:, counted:)
      end
    end
  end
end
