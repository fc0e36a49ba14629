# frozen_string_literal: true

module Queen
  class Worker
    # The work queues and logs that a worker serves.
    class Sources
      # Workers in other languages may have queues in the same database, so a queue that the application does not name
      # is served only if its first job is Active Job's.
      ACTIVE_JOB_QUEUES = <<~SQL
        SELECT q.queue FROM queen.describe_queues() q
        WHERE CASE WHEN q.kind = 'work' AND q.queue <> ALL ($1::text[]) AND coalesce(q.messages + q.scheduled, 1) > 0
          THEN EXISTS (SELECT FROM queen.list_jobs(q.queue, 'ready, running, retrying, scheduled', max_rows => 1)
            WHERE message -> 'job_class' IS NOT NULL OR substring(payload FOR 12) = '{"job_class"') END
      SQL
      # Only the codec can tell whose these are. It gets several, since one may be damaged.
      ENCODED_JOBS = <<~SQL
        SELECT q.queue, j.message::text
        FROM (SELECT queue FROM queen.describe_queues()
            WHERE kind = 'work' AND queue <> ALL ($1::text[]) AND coalesce(messages + scheduled, 1) > 0 OFFSET 0) q,
          queen.list_jobs(q.queue, 'ready, running, retrying, scheduled', max_rows => 5) j
        WHERE j.message ->> 'queen_codec' = $2
      SQL

      # Each queue with its consumer group, or with nil. It is replaced rather than changed, since two threads read it.
      attr_reader :list
      attr_reader :asked, :recurring, :inventory
      # The limits of each source whose consumer takes batches.
      attr_reader :batches

      def self.pattern(name)
        /\A#{Regexp.escape(name).gsub('\*', '.*')}\z/
      end

      def initialize(names)
        @everything = names.empty?
        @asked = @names = names.uniq
        @others = []
        @queues = []
        @mutex = Mutex.new
      end

      def prepare
        Rails.application.executor.wrap do
          @recurring = Recurring.new
          @inventory = Inventory.new(recurring)
          by_source = consumers.index_by { |consumer| [consumer.queue, consumer.group] }
          @logs = by_source.transform_values(&:name)
          @batches = by_source.transform_values(&:batch_limits).compact
          @names = inventory.queues if @everything
        end
        @list = @logs.keys.freeze
        @names -= @list.map(&:first)
        add(@names.grep_v(/\*/))
      end

      # The option of that name of queen.worker_wait.
      def limits
        batches.map { |(queue, group), most| { queue:, group:, per_slot: most.partitions, batch_size: most.messages } }
      end

      # Whether queues may appear later.
      def open?
        @everything || @names.grep(/\*/).any?
      end

      # Returns the queues that are new.
      def discover(session)
        return [] unless open?
        return add(plain_queues(session) | encoded_queues(session)) if @everything

        known = session.query("SELECT queue FROM queen.describe_queues() WHERE kind = 'work'").pluck("queue")
        add((known - @queues).select { |queue| rank(queue) })
      end

      # Whether it was asked for, rather than found.
      def named?(source)
        @logs.key?(source) || @names.include?(source.first)
      end

      # The name of the consumer's class, or nil for a job.
      def consumer_of(delivery)
        @logs[[delivery.queue, delivery.group]]
      end

      def to_s
        names = (@queues | @names) + @logs.keys.map { |queue, group| "#{queue} (group #{group})" }
        names = [*names.first(20), "#{names.size - 20} more"] if names.size > 20
        names.join(", ")
      end

      private

      def plain_queues(session)
        session.query(ACTIVE_JOB_QUEUES, Codec.array(@queues)).pluck("queue")
      end

      # A codec may call a key service, so another program's queue is looked into only once.
      def encoded_queues(session)
        codec = Configuration.codec or return []
        rows = session.query(ENCODED_JOBS, Codec.array(@queues + @others), codec.name)
        rows.group_by { |row| row["queue"] }.filter_map do |queue, some|
          jobs = Rails.application.executor.wrap { some.map { |row| Performer.peek(Delivery.new(row)) } }
          @others << queue if jobs.all?(nil)
          queue if jobs.any?
        end
      end

      def add(found)
        return found if found.empty?

        @mutex.synchronize do
          @queues = (@queues | found).sort_by { |queue| [rank(queue) || @names.size, queue] }
          @list = (@queues.map { |queue| [queue, nil] } + @logs.keys).freeze
        end
        found
      end

      # The position of the first name or pattern that matches.
      def rank(queue)
        @names.index(queue) || @names.index { |name| name.include?("*") && queue.match?(Sources.pattern(name)) }
      end

      def consumers
        found = Consumer.descendants.select { |consumer| consumer.queue && (@everything || rank(consumer.queue)) }
        found = found.uniq(&:name)
        twins = found.group_by { |consumer| [consumer.queue, consumer.group] }.values.find(&:many?)
        raise SetupError, "#{twins.join(' and ')} consume the same queue: give each a group of its own" if twins

        found
      end
    end
  end
end
