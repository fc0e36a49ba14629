# frozen_string_literal: true

module Queen
  # Collects jobs that need each other. A job can only need those added before it, so there is never a cycle.
  class Flow
    # Stands for a job of a worker that is not Active Job.
    PlainJob = Struct.new(:queue_name, :provider_job_id)

    INSERT = "SELECT message_id::text, duplicate FROM queen.enqueue_flow($1::jsonb, $2::jsonb)"
    ON_FAILURE = %w[wait run].freeze
    Entry = Struct.new(:new_job, :links, :position)
    private_constant :INSERT, :Entry

    def initialize # :nodoc:
      @entries = {}.compare_by_identity
      @names = Set.new
    end

    # Adds an Active Job, with the options of +set+, and returns it.
    def add(job, name: nil, needs: nil, on_failure: nil, **options)
      raise ArgumentError, "pass a job, such as MyJob.new(1), not a #{job.class}" unless job.is_a?(ActiveJob::Base)
      raise ArgumentError, "this #{job.class} is in the flow already" if @entries.key?(job)

      job.queen_configure(options)
      enter(job, new_job_of(job), name, needs, on_failure)
    end

    # Adds plain JSON, with the options of Queen.enqueue.
    def add_message(queue, message, name: nil, needs: nil, on_failure: nil, **options)
      new_job = NewJob.build(queue, { message: Codec.plain(message) }, **options)
      enter(PlainJob.new(new_job.queue), new_job, name, needs, on_failure)
    end

    def insert(duplicates) # :nodoc:
      return insert_singly unless @entries.each_value.all?(&:new_job)

      jobs = dump
      duplicates = Codec.choice(:duplicates, duplicates, Configuration::CHOICES[:duplicates])
      options = Codec.generate({ duplicates: duplicates || Configuration.choice(:duplicates) }.compact)
      Transactions.sending("enqueue_flow") { |pool| inserted(Database.query(INSERT, jobs, options, pool:)) }
    end

    def dump # :nodoc:
      Codec.generate(@entries.freeze.values.map { { queue: _1.new_job.queue, **_1.new_job.fields, **_1.links } })
    end

    def add_all(jobs) # :nodoc:
      (jobs.is_a?(Enumerable) ? jobs : Array.wrap(jobs)).each { |job| add(job) }
    end

    def inserted(rows) # :nodoc:
      @entries.keys.zip(rows) do |job, row|
        job.provider_job_id = row.fetch("message_id")
        job.try(:successfully_enqueued=, true)
        job.try(:queen_duplicate=, row.fetch("duplicate"))
      end
    end

    private

    def new_job_of(job)
      adapter = job.queue_adapter
      return adapter.flow_job(job) if adapter.respond_to?(:flow_job)
      return if adapter.is_a?(ActiveJob::QueueAdapters::TestAdapter)

      raise SetupError, "#{job.class} cannot be part of a flow: its queue_adapter must be :queen"
    end

    def enter(job, new_job, name, needs, on_failure)
      links = { name: name && Codec.name(name), needs: Array.wrap(needs).flatten.map { name_of(_1) }.uniq.presence }
      on_failure = Codec.choice(:on_failure, on_failure, ON_FAILURE)
      raise ArgumentError, "the flow has two jobs named #{links[:name].inspect}" if name && !@names.add?(links[:name])

      @entries[job] = Entry.new(new_job, links.merge(on_failure: links[:needs] && on_failure).compact, @entries.size)
      job
    end

    def name_of(need)
      return need.to_s if (need.is_a?(String) || need.is_a?(Symbol)) && @names.include?(need.to_s)

      entry = @entries[need] or raise ArgumentError, "needs takes earlier jobs of the same flow, or their names"
      entry.links[:name] ||= "##{entry.position + 1}"
    end

    # Active Job's test adapter knows no needs, but performs its jobs in this order.
    def insert_singly
      @entries.each do |job, entry|
        next NewJob.insert([entry.new_job]) { job.provider_job_id = _1.first.fetch("message_id") } if entry.new_job

        job.scheduled_at ? job.queue_adapter.enqueue_at(job, job.scheduled_at.to_f) : job.queue_adapter.enqueue(job)
      end
    end
  end
end
