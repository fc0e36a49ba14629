# frozen_string_literal: true

module Queen
  # Finds the credentials in a step's error, which anyone who lists steps could read. All libraries use these rules.
  module Credentials
    NAME = /(?:passw|passphrase|secret|credential|cookie)[\w-]{0,30}|auth(?:orization)?(?:[_-]?header)?|token|jwt|pwd|
            dsn|conn(?:ection)?_?string|(?:api|access|private|signing|encryption)[_-]?key/ix
    IN_TEXT = [%r{(://[^\s/:@]*:)[^\s/"']+(@)}, /((?:#{NAME}|[?&](?:key|sig)|signature)=)[^\s&"'\\>]+()/i,
               *%w[" '].map { /(#{NAME}["']?\s?(?:=>|[:=])\s?#{_1})(?:[^#{_1}\\]|\\.)+()/ }].freeze

    class << self
      def name?(name) = (name.is_a?(String) || name.is_a?(Symbol)) && /#{NAME}\z/o.match?(name.to_s.b)

      def mask(text)
        IN_TEXT.inject(text.b) { |rest, pattern| rest.gsub(pattern, '\1[withheld]\2') }.force_encoding(text.encoding)
      end

      # Only texts go, so that a replay still sees which keys there are.
      def withhold(value, secret)
        value = value.to_h if defined?(ActionController::Parameters) && value.is_a?(ActionController::Parameters)
        case value
        when String then withhold_text(value, secret)
        when Hash then withhold_pairs(value, secret)
        when Array then value.map { _1.is_a?(Array) && _1.size == 2 ? pair(*_1, secret) : withhold(_1, secret) }
        else value
        end
      end

      private

      def pair(key, inner, secret) = [withhold(key, false), withhold(inner, secret || name?(key))]

      # A subclass, such as Faraday's headers, may ignore the block of merge.
      def withhold_pairs(hash, secret)
        plain = hash.to_a.to_h { pair(_1, _2, secret) }
        hash.is_a?(ActiveSupport::HashWithIndifferentAccess) ? plain.with_indifferent_access : plain
      end

      def withhold_text(text, secret)
        masked = mask(text)
        secret ||= masked != text && %r{\A[\w+:]+://\S+\z}.match?(text.b)
        secret && !text.empty? ? StepResult::Withheld.new("String") : masked
      end
    end
  end
end
