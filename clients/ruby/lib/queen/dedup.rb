# frozen_string_literal: true

require "digest"

module Queen
  # Whether the job classes of a queue share their dedup keys.
  module Dedup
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
    end
  end
end
