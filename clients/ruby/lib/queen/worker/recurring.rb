# frozen_string_literal: true

module Queen
  class Worker
    # The cron rules that config.queen.recurring describes.
    class Recurring
      PREFIX = "rails:"
      HEADERS = { "recurring" => true }.freeze
      KEYS = %i[class cron args timezone queue priority misfire skip_while key ttl max_attempts headers].freeze

      def initialize
        @rules = Queen.config.recurring.to_h.map { |name, settings| rule(name, settings.to_h.symbolize_keys) }
      end

      def queues
        @rules.pluck(:queue).uniq
      end

      # Without the setting, the rules in the database are another's.
      def declaration
        { prefix: PREFIX, headers: HEADERS, rules: @rules } if Queen.config.recurring
      end

      private

      def rule(name, settings)
        job = job_of(settings.assert_valid_keys(KEYS))
        options = job.fields.slice(:priority, :ttl, :max_attempts).merge(settings.slice(:skip_while)).compact
        { queue: job.queue, name: "#{PREFIX}#{name}", cron: settings.fetch(:cron).to_s, timezone: timezone_of(settings),
          misfire: settings.fetch(:misfire, "once"), options:, **job.fields.slice(:message, :payload, :key, :headers) }
      rescue ArgumentError, KeyError, NameError, ActiveJob::SerializationError => e
        raise SetupError, "config.queen.recurring, #{name}: #{e.message.lines.first.strip}"
      end

      def timezone_of(settings)
        Time.find_zone!(settings[:timezone] || Time.zone || "UTC").tzinfo.name
      end

      # The message leaves out the job's id and time, so that each run gets its own. It has the ttl for a retry.
      def job_of(settings)
        job = instantiate(settings)
        options = job.queen_options.merge(settings).slice(:key, :ttl, :max_attempts, :headers)
        options[:headers] = options[:headers].to_h.merge(HEADERS)
        data = job.serialize.except("job_id", "provider_job_id", "enqueued_at", "scheduled_at")
        data["queen"] = { "ttl" => Float(options[:ttl]) } if options[:ttl]
        NewJob.build(job.queue_name, Codec.dump_job(data), priority: NewJob.priority_of(job.priority), **options)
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
