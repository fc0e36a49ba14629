# frozen_string_literal: true

module Queen
  # A job on its way in: an object of queen.enqueue_many, with its queue.
  class NewJob
    # One statement takes the jobs of all queues, so they are added together even outside a transaction.
    INSERT = <<~SQL
      SELECT j.message_id::text, j.duplicate
      FROM jsonb_array_elements($1::jsonb) WITH ORDINALITY q (batch, n),
        queen.enqueue_many(q.batch ->> 0, q.batch -> 1) WITH ORDINALITY j (message_id, duplicate, n)
      ORDER BY q.n, j.n
    SQL
    PRIORITIES = %w[high medium low].freeze
    ON_DUPLICATE = %w[drop replace error].freeze

    attr_reader :queue, :fields

    class << self
      def build(queue, content, priority: nil, delay: nil, deliver_at: nil, key: nil, dedup_key: nil,
                on_duplicate: nil, ttl: nil, max_attempts: nil, headers: nil)
        options = {
          priority: choice(:priority, priority, PRIORITIES),
          delay: delay && Codec.interval(delay),
          deliver_at: deliver_at && Codec.timestamp(deliver_at),
          key: key && Codec.name(key),
          dedup_key: dedup_key && Codec.name(dedup_key),
          on_duplicate: choice(:on_duplicate, on_duplicate, ON_DUPLICATE),
          ttl: ttl && Codec.interval(ttl),
          max_attempts: max_attempts && Integer(max_attempts),
          headers: Tracing.inject(Codec.plain(headers || {})).presence
        }
        new(Codec.name(queue), content.merge(options.compact))
      end

      # Returns message_id and duplicate for each job, in their order. The queues are sorted, so that two calls lock
      # their dedup keys in the same order.
      def insert(jobs)
        batches = jobs.group_by(&:queue).sort
        rows = Database.query(INSERT, Codec.generate(batches.map { |queue, some| [queue, some.map(&:fields)] }))
        row_of = batches.flat_map(&:last).zip(rows).to_h
        jobs.map { |job| row_of.fetch(job) }
      end

      # In Active Job, smaller numbers come first.
      def priority_of(number)
        medium = Queen.config.medium_priorities
        return "medium" if number.nil? || medium.cover?(number.to_i)

        medium.begin && number.to_i < medium.begin ? "high" : "low"
      end

      private

      def choice(option, value, choices)
        return value&.to_s if value.nil? || choices.include?(value.to_s)

        raise ArgumentError, "#{option} must be one of #{choices.join(', ')}, not #{value.inspect}"
      end
    end

    def initialize(queue, fields)
      @queue = queue
      @fields = fields
    end
  end
end
