# frozen_string_literal: true

require "digest"

module Queen
  # Whether the job classes of a queue share their dedup keys.
  module Dedup
    REMEMBERED_KEYS = 1000
    MAY_LOOK = "SELECT has_function_privilege('queen.get_job(text, uuid)', 'EXECUTE')"
    MESSAGE = "SELECT message::text FROM queen.get_job($1, $2::uuid)"

    @classes = Concurrent::Map.new

    class << self
      def scope(given)
        Codec.choice(:dedup_scope, given, Configuration::CHOICES[:dedup_scope]) || Configuration.choice(:dedup_scope)
      end

      # Returns the options with the key as it is stored.
      def apply(job_class, options)
        stored = options.except(:dedup_scope)
        return stored unless scope(options[:dedup_scope]) == "class" && options[:dedup_key]

        key = "#{job_class.queen_defaults[:dedup_name] || job_class.name}:#{Codec.name(options[:dedup_key])}"
        stored.merge(dedup_key: key.bytesize > 255 ? Digest::SHA256.hexdigest(key) : key)
      end

      # Warns if the job's key has also been another class's, although nobody has asked for that.
      def check(job, new_job)
        key = new_job.fields[:dedup_key]
        return if key.nil? || job.queen_dedup_scope

        @classes.clear if @classes.size >= REMEMBERED_KEYS
        other = @classes.get_and_set([new_job.queue, key], job.class.to_s)
        other ||= class_of(new_job.queue, job.provider_job_id) if job.queen_duplicate? && job.provider_job_id
        return if other.nil? || other == job.class.to_s

        Notice.once "#{[other, job.class.to_s].sort.to_sentence} share their dedup keys, so a job of one counts as a " \
                    "duplicate of the other's: set config.queen.defaults = \"1.4\" or " \
                    "config.queen.dedup_scope = :class, or :queue if that is meant"
      end

      private

      # Asks at most once a second, so that duplicates stay cheap.
      def class_of(queue, id)
        now = Process.clock_gettime(Process::CLOCK_MONOTONIC, :second)
        return if @asked_at == now

        @asked_at = now
        json = Transactions.reading do |pool|
          Database.value(MESSAGE, queue, id, pool:) if Database.value(MAY_LOOK, pool:)
        end
        message, = Envelope.peek(Codec.parse(json)) if json
        message["job_class"]&.to_s if message.is_a?(Hash)
      end
    end
  end
end
