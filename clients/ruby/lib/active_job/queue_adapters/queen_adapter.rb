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
        jobs.zip(Queen::NewJob.insert(new_jobs)) do |job, row|
          job.provider_job_id = row.fetch("message_id")
          job.queen_duplicate = row.fetch("duplicate")
        end
      end

      def successor(job, time)
        Queen::Successors::Request.new(job: new_job(job, time, job.queen.idempotency_key), error: job.queen_error,
                                       delay: time ? time.to_f - Time.now.to_f : 0, redefined: job.queen_redefined?)
      end

      # The message keeps what a run or a retry needs and a delivery does not tell.
      def message(job, options, idempotency_key)
        kept = { "dedup_key" => options[:dedup_key]&.then { |key| Queen::Codec.name(key) },
                 "ttl" => options[:ttl]&.to_f, "time_limit" => Queen::Codec.time_limit(options[:time_limit]),
                 "idempotency_key" => idempotency_key, "counted" => idempotency_key && true }.compact
        data = job.serialize.except("provider_job_id")
        data["queen"] = kept if kept.any?
        Queen::Codec.dump_job(data)
      end

      def new_job(job, time, idempotency_key = nil)
        options = job.queen_options
        headers = options[:headers].to_h.stringify_keys.except(Queen::Successors::HEADER)
        headers.merge!(Queen::Successors::HEADER => idempotency_key, Queen::Successors::COUNT => 0) if idempotency_key
        Queen::NewJob.build(job.queue_name, message(job, options, idempotency_key),
                            priority: Queen::NewJob.priority_of(job.priority), deliver_at: time,
                            **options.except(:time_limit), headers:)
      end
    end
  end
end
