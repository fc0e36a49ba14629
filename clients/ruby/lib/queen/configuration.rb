# frozen_string_literal: true

module Queen
  # The names, defaults and valid values of config.queen.
  module Configuration
    DEFAULTS = { connection_class: "ActiveRecord::Base", other_transactions: :follow, medium_priorities: 0..0,
                 dedup_scope: :class, duplicates: nil, codec: nil, queue_options: {}, recurring: nil,
                 application: nil, discovery_interval: 10, cancel_grace: 10 }.freeze
    # :warn is another name for :follow.
    CHOICES = { other_transactions: %w[warn follow raise ignore], dedup_scope: %w[class queue],
                duplicates: %w[job flow] }.freeze
    # To ignore one of these would change what the application's steps do, unnoticed.
    REMOVED = %i[strict_steps save_failures reset_attempts stop_between_steps wake_on on_child_failure
                 step_results].freeze

    class << self
      def check
        check_removed
        (Queen.config.keys - DEFAULTS.keys - [:defaults]).each do |name|
          Notice.once "config.queen.#{name} is ignored: the settings are #{DEFAULTS.keys.join(', ')}"
        end
        %i[discovery_interval cancel_grace].reject { |name| Float(Queen.config[name], exception: false) }.each do |name|
          Notice.once "config.queen.#{name} must be a number of seconds, not #{Queen.config[name].inspect}"
        end
        CHOICES.each_key { |name| choice(name) }
        codec
      end

      def choice(name)
        Codec.choice("config.queen.#{name}", Queen.config[name], CHOICES.fetch(name)) || DEFAULTS[name]&.to_s
      rescue ArgumentError => e
        raise SetupError, e.message
      end

      # The error names only the class, since the value may be a key.
      def codec
        codec = Queen.config[:codec]
        return codec if codec.nil? || codec?(codec)

        raise SetupError, "config.queen.codec needs the methods name, encode and decode, and a string as its name, " \
                          "which this #{codec.class} lacks"
      end

      private

      # Applications that name the defaults of 1.4 get what they ask for. No other version can be chosen.
      def check_removed
        name = (Queen.config.keys & REMOVED).first
        raise SetupError, "config.queen.#{name} no longer exists: remove it" if name

        { "config.queen.defaults" => Queen.config.defaults,
          "QUEEN_DEFAULTS" => ENV.fetch("QUEEN_DEFAULTS", nil).presence }.compact.each do |source, value|
          next if value.to_s == "1.4"

          raise SetupError, "#{source} cannot be #{value.inspect}: it is no longer needed, so remove it"
        end
      end

      def codec?(codec)
        %i[name encode decode].all? { codec.respond_to?(_1) } && codec.name.is_a?(String) && codec.name.present?
      end
    end
  end
end
