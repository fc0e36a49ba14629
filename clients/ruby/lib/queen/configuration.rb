# frozen_string_literal: true

module Queen
  # The names, defaults and valid values of config.queen.
  module Configuration
    DEFAULTS = { connection_class: "ActiveRecord::Base", other_transactions: :warn, medium_priorities: 0..0,
                 dedup_scope: nil, codec: nil, queue_options: {}, recurring: nil, discovery_interval: 10,
                 cancel_grace: 10, defaults: nil }.freeze
    CHOICES = { other_transactions: %w[warn follow raise ignore], dedup_scope: %w[class queue] }.freeze
    # What config.queen.defaults chooses for settings that are nil. docs/reference/defaults.md lists all libraries'.
    BY_VERSION = { "1.3" => {}, "1.4" => { dedup_scope: "class" } }.freeze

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
