# frozen_string_literal: true

module Queen
  # A job on its way in: an object of queen.enqueue_many, with its queue.
  class NewJob
    INSERT = "SELECT * FROM queen.enqueue_many($1, $2)"
    # The fastest, for jobs that have only a type and a priority. It stores their JSON as it is written.
    INSERT_ALIKE = "SELECT unnest(queen.enqueue_array($1, $2, priority => $3, type => $4)) message_id, false duplicate"
    # One statement takes the jobs of all queues, so they are added together even outside a transaction.
    INSERT_ACROSS = <<~SQL
      SELECT j.message_id::text, j.duplicate
      FROM jsonb_array_elements($1::jsonb) WITH ORDINALITY q (batch, n),
        queen.enqueue_many(q.batch ->> 0, q.batch -> 1) WITH ORDINALITY j (message_id, duplicate, n)
      ORDER BY q.n, j.n
    SQL
    TYPE = "queen_type"
    PRIORITIES = %w[high medium low].freeze
    ON_DUPLICATE = %w[drop replace error].freeze

    attr_reader :queue, :fields

    class << self
      def build(queue, content, priority: nil, delay: nil, deliver_at: nil, key: nil, dedup_key: nil,
                dedup_window: nil, on_duplicate: nil, ttl: nil, max_attempts: nil, headers: nil, type: nil)
        options = {
          priority: Codec.choice(:priority, priority, PRIORITIES),
          delay: delay && Codec.interval(delay),
          deliver_at: deliver_at && Codec.timestamp(deliver_at),
          key: key && Codec.name(key),
          dedup_key: dedup_key && Codec.name(dedup_key),
          dedup_window: dedup_window && Codec.interval(dedup_window),
          on_duplicate: Codec.choice(:on_duplicate, on_duplicate, ON_DUPLICATE),
          ttl: ttl && Codec.interval(ttl),
          max_attempts: max_attempts && Integer(max_attempts),
          headers: headers_of(headers, type).presence
        }
        new(Codec.name(queue), Envelope.seal(content).merge(options.compact))
      end

      # The message keeps what a run or a retry needs and a delivery does not tell.
      def of_active_job(job, data, options, **notes)
        kept = { dedup_key: options[:dedup_key]&.then { |key| Codec.name(key) }, ttl: options[:ttl]&.to_f,
                 time_limit: Codec.time_limit(options[:time_limit]), **options.slice(:keep_result), **notes }.compact
        data = data.except("provider_job_id")
        data["queen"] = kept.stringify_keys if kept.any?
        headers = { TYPE => type_of(data), **options[:headers].to_h }
        options = { **options.except(:time_limit, :keep_result), headers: }
        build(job.queue_name, Codec.dump_job(data), priority: priority_of(job.priority), **options)
      end

      # The same for most jobs, in a third of the time.
      def without_options(job)
        data = job.serialize.except("provider_job_id")
        fields = { priority: priority_of(job.priority), headers: Tracing.inject({ TYPE => type_of(data) }) }
        new(Codec.name(job.queue_name), Envelope.seal(Codec.dump_job(data)).merge!(fields))
      end

      # Yields message_id and duplicate for each job, in their order, once they are written. The queues are sorted, so
      # that two calls lock their dedup keys in the same order.
      def insert(jobs)
        batches = jobs.group_by(&:queue).sort
        statement = statement_for(batches.map { |queue, some| [queue, some.map(&:fields)] })
        Transactions.sending("enqueue_many") do |pool|
          row_of = batches.flat_map(&:last).zip(Database.query(*statement, pool:)).to_h
          Delivery.current&.note_sent(row_of.values.pluck("message_id"))
          yield jobs.map { |job| row_of.fetch(job) }
        end
      end

      # In Active Job, smaller numbers come first.
      def priority_of(number)
        return "medium" if number.nil?
        return number.to_s if PRIORITIES.include?(number.to_s)

        medium = Queen.config.medium_priorities
        return "medium" if medium.cover?(number.to_i)

        medium.begin && number.to_i < medium.begin ? "high" : "low"
      end

      private

      # Nothing is prepared on the application's connection, and planning the join costs more than adding a job.
      def statement_for(batches)
        return [INSERT_ACROSS, Codec.generate(batches)] unless batches.one?

        queue, jobs = batches.first
        priority, headers = jobs.first.values_at(:priority, :headers)
        shared = { priority:, headers: { TYPE => headers&.[](TYPE) } }
        alike = jobs.all? { |job| job[:message].is_a?(Codec::Text) && job.size == 3 && job > shared }
        return [INSERT, queue, Codec.generate(jobs)] unless alike

        [INSERT_ALIKE, queue, Codec.array(jobs.map { |job| job[:message].json }), priority, headers[TYPE]]
      end

      # As one type, the mailers that work would hide one that fails.
      def type_of(data)
        name, arguments = data.values_at("job_class", "arguments")
        name == "ActionMailer::MailDeliveryJob" ? arguments.first(2).join("#") : name
      end

      def headers_of(given, type)
        headers = Tracing.inject(Codec.plain(given || {}))
        type ? headers.merge(TYPE => Codec.name(type)) : headers
      end
    end

    def initialize(queue, fields)
      @queue = queue
      @fields = fields
    end
  end
end
