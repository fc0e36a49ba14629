# frozen_string_literal: true

module Queen
  # The names, defaults and valid values of config.queen.
  module Configuration
    # The settings that a job class can override, each with the values of 1.3 and of 1.4.
    STEPS = { wake_on: %w[step any], on_child_failure: %w[run wait], step_results: %w[json active_job],
              **%i[strict_steps save_failures reset_attempts stop_between_steps].index_with(%w[false true]) }.freeze
    DEFAULTS = { connection_class: "ActiveRecord::Base", other_transactions: :warn, medium_priorities: 0..0,
                 dedup_scope: nil, codec: nil, queue_options: {}, recurring: nil, discovery_interval: 10,
                 cancel_grace: 10, defaults: nil, duplicates: nil, **STEPS.transform_values { nil } }.freeze
    CHOICES = { other_transactions: %w[warn follow raise ignore], dedup_scope: %w[class queue],
                duplicates: %w[job flow], **STEPS }.freeze
    # What config.queen.defaults chooses for settings that are nil. docs/reference/defaults.md lists all libraries'.
    BY_VERSION = { "1.3" => {},
                   "1.4" => { dedup_scope: "class", duplicates: "flow", **STEPS.transform_values(&:last) } }.freeze

    class << self
      def check
        (Queen.config.keys - DEFAULTS.keys).each do |name|
          Notice.once "config.queen.#{name} is ignored: the settings are #{DEFAULTS.keys.join(', ')}"
        end
        %i[discovery_interval cancel_grace].reject { |name| Float(Queen.config[name], exception: false) }.each do |name|
          Notice.once "config.queen.#{name} must be a number of seconds, not #{Queen.config[name].inspect}"
        end
        CHOICES.each_key { |name| choice(name) }
        codec
      end

      def choice(name)
        default = BY_VERSION.fetch(version)[name]
        Codec.choice("config.queen.#{name}", Queen.config[name], CHOICES.fetch(name)) || default
      rescue ArgumentError => e
        raise SetupError, e.message
      end

      # Whether the setting has the value of 1.4. If nobody has chosen, the block may name a trap that has been met.
      def safe?(name, own = nil, place = nil)
        value = Codec.choice(name, own, CHOICES.fetch(name)) || choice(name)
        if value.nil? && block_given? && (trap = yield)
          Notice.once "#{place}: #{trap}: set config.queen.defaults = \"1.4\", or choose config.queen.#{name}", trap
        end
        value == BY_VERSION.dig("1.4", name)
      end

      # The error names only the class, since the value may be a key.
      def codec
        codec = Queen.config.codec
        return codec if codec.nil? || codec?(codec)

        raise SetupError, "config.queen.codec needs the methods name, encode and decode, and a string as its name, " \
                          "which this #{codec.class} lacks"
      end

      private

      def version
        Codec.choice("config.queen.defaults", Queen.config.defaults, BY_VERSION.keys) ||
          Codec.choice("QUEEN_DEFAULTS", ENV.fetch("QUEEN_DEFAULTS", nil).presence || "1.3", BY_VERSION.keys)
      end

      def codec?(codec)
        %i[name encode decode].all? { codec.respond_to?(_1) } && codec.name.is_a?(String) && codec.name.present?
      end
    end
  end
end
