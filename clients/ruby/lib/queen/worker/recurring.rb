# frozen_string_literal: true

module Queen
  class Worker
    # Keeps the database's cron rules as config.queen.recurring describes them.
    class Recurring
      PREFIX = "rails:"
      KEYS = %i[class cron args timezone queue priority misfire skip_while key ttl max_attempts headers].freeze

      DECLARE = <<~SQL
        SELECT verdict FROM queen.declare_cron($1, $2, $3, timezone => $4, misfire => $5, message => $6::jsonb,
          payload => decode($7, 'base64'), key => $8, headers => $9::jsonb, options => $10::jsonb)
      SQL

      # Only an admin may list the rules, but any consumer sees their next runs.
      OBSOLETE = <<~SQL.freeze
        SELECT timer_key
        FROM queen.list_jobs($1, 'scheduled', headers => '{"recurring": true}', max_rows => 1000)
        WHERE starts_with(timer_key, '#{PREFIX}') AND timer_key <> ALL ($2::text[])
      SQL

      Rule = Struct.new(:name, :cron, :timezone, :misfire, :skip_while, :job)

      def initialize
        @rules = Queen.config.recurring.to_h.map { |name, settings| rule(name, settings.to_h.symbolize_keys) }
      end

      def queues
        @rules.map { |rule| rule.job.queue }.uniq
      end

      def declare(session)
        @rules.each do |rule|
          values = [rule.job.queue, rule.name, rule.cron, rule.timezone, rule.misfire, *values_of(rule)]
          change(rule.name) { session.value(DECLARE, *values) }
        rescue PG::InsufficientPrivilege => e
          Log.warn "cannot declare the cron rule #{rule.name.inspect}: #{Database.explain(e).message}"
        rescue PG::DataException => e
          raise SetupError, "config.queen.recurring, #{rule.name.delete_prefix(PREFIX)}: #{e.message.lines.first.strip}"
        end
      end

      # Removes the rules of a queue that the configuration no longer has. Without the setting, they are another's.
      def prune(session, queue)
        return unless Queen.config.recurring

        kept = @rules.select { |rule| rule.job.queue == queue }.map(&:name)
        session.query(OBSOLETE, queue, kept).pluck("timer_key").each do |name|
          verdict = change(name) { session.value("SELECT queen.unschedule_cron($1, $2)", queue, name) }
          Log.info "removed the cron rule #{name.inspect}" if verdict == "cancelled"
        end
      rescue PG::InsufficientPrivilege, PG::UndefinedObject
        # A role that may not remove rules has not declared any, and a queue that does not exist has none.
        nil
      end

      private

      # A rule cannot be changed in the moment in which it fires. Returns the verdict.
      def change(name)
        100.times do
          verdict = yield
          return verdict unless verdict == "too_late"

          sleep 0.1
        end
        Log.warn "the cron rule #{name.inspect} stays as it is, since a transaction that fires it does not end"
        nil
      end

      def rule(name, settings)
        settings.assert_valid_keys(KEYS)
        Rule.new("#{PREFIX}#{name}", settings.fetch(:cron), timezone_of(settings), settings.fetch(:misfire, "once"),
                 settings[:skip_while], job_of(settings))
      rescue ArgumentError, KeyError, NameError, ActiveJob::SerializationError => e
        raise SetupError, "config.queen.recurring, #{name}: #{e.message.lines.first.strip}"
      end

      def timezone_of(settings)
        Time.find_zone!(settings[:timezone] || Time.zone || "UTC").tzinfo.name
      end

      # The message leaves out the job's id and time, so that each run gets its own.
      def job_of(settings)
        job = instantiate(settings)
        options = job.queen_options.merge(settings).slice(:key, :ttl, :max_attempts, :headers)
        options[:headers] = options[:headers].to_h.merge("recurring" => true)
        data = job.serialize.except("job_id", "provider_job_id", "enqueued_at", "scheduled_at")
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

      def values_of(rule)
        fields = rule.job.fields
        options = fields.slice(:priority, :ttl, :max_attempts).merge(skip_while: rule.skip_while).compact
        [fields[:message] && Codec.generate(fields[:message]), fields[:payload], fields[:key],
         Codec.generate(fields[:headers]), Codec.generate(options)]
      end
    end
  end
end
