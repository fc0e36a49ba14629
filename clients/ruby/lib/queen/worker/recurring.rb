# frozen_string_literal: true

module Queen
  class Worker
    # The cron rules that config.queen.recurring describes.
    class Recurring
      PREFIX = "rails:"
      JOB_KEYS = %i[key dedup_key dedup_scope ttl max_attempts headers time_limit].freeze
      KEYS = (%i[class cron schedule args timezone queue priority misfire skip_while description] + JOB_KEYS).freeze

      def initialize
        @rules = Queen.config.recurring.to_h.flat_map { |name, settings| rules(name, settings) }
      end

      def queues
        @rules.pluck(:queue).uniq
      end

      # Without the setting, the rules in the database are another's.
      def declaration
        { prefix: PREFIX, headers: owner, rules: @rules } if Queen.config.recurring
      end

      private

      # The worker deletes only rules that have these headers.
      def owner = { "recurring" => (Queen.config.application.presence || Rails.application.class.name).to_s }

      def rules(name, given)
        settings = given.to_h.symbolize_keys.assert_valid_keys(KEYS)
        shared = fields(job_of(settings), settings)
        Schedule.read(schedule_of(settings)).map.with_index(1) do |(cron, zone), number|
          { name: "#{PREFIX}#{name}#{"##{number}" if number > 1}", cron:, timezone: timezone_of(settings, zone),
            **shared }
        end
      rescue ArgumentError, KeyError, NameError, EncodeError => e
        raise SetupError, "config.queen.recurring, #{name}: #{e.message.lines.first.strip}"
      end

      def fields(job, settings)
        options = job.fields.slice(:priority, :ttl, :max_attempts, :dedup_key).merge(settings.slice(:skip_while))
        { queue: job.queue, misfire: settings.fetch(:misfire, "once"), options: options.compact,
          **job.fields.slice(:message, :payload, :key, :headers) }
      end

      def schedule_of(settings)
        given = settings.values_at(:cron, :schedule).compact
        given.one? ? given.first.to_s : raise(ArgumentError, "it needs either cron or schedule")
      end

      def timezone_of(settings, zone)
        names = [zone, settings[:timezone]].compact.presence || [Time.zone || "UTC"]
        zones = names.map { |name| Time.find_zone!(name).tzinfo.name }.uniq
        zones.one? ? zones.first : raise(ArgumentError, "it has two time zones, #{zones.to_sentence}")
      end

      # The message leaves out the job's id and time, so that each run gets its own.
      def job_of(settings)
        job = instantiate(settings)
        options = job.queen_options(settings.slice(*JOB_KEYS))
        options[:headers] = options[:headers].to_h.merge(owner)
        data = job.serialize.except("job_id", "enqueued_at", "scheduled_at")
        NewJob.of_active_job(job, data, options)
      end

      # A hash at the end of the arguments serves as keywords too.
      def instantiate(settings)
        job_class = settings.fetch(:class).to_s.constantize
        raise ArgumentError, "#{job_class} is no Active Job class" unless job_class.try(:<, ActiveJob::Base)

        arguments = Array.wrap(settings[:args]).dup
        arguments << Hash.ruby2_keywords_hash(arguments.pop) if arguments.last.is_a?(Hash)
        job_class.new(*arguments).tap do |job|
          job.queue_name = job_class.queue_name_from_part(settings[:queue]) if settings[:queue]
          job.priority = settings[:priority] if settings[:priority]
        end
      end
    end
  end
end
