# frozen_string_literal: true

module Queen
  # Finds the credentials in a step's error, which anyone who lists steps could read. All libraries use these rules.
  module Credentials
    NAME = /(?:passw|passphrase|secret|credential|cookie)[\w-]{0,30}|auth(?:orization)?(?:[_-]?header)?|token|jwt|pwd|
            dsn|conn(?:ection)?_?string|(?:api|access|private|signing|encryption)[_-]?key/ix
    IN_TEXT = [%r{(://[^\s/:@]*:)[^\s/"']+(@)}, %r{(https?://)[^\s/"'?#]+(@)}i,
               *%w[" '].map { /(#{NAME}["']?\s?(?:=>|[:=])\s?b?#{_1})(?:[^#{_1}\\]|\\.)+()/ },
               %r{(authorization["']?[:=]\W{0,3}(?:bearer|basic) )[\w.~+/=-]+()}i,
               /((?:#{NAME}|[?&](?:key|sig)|signature)=)[^\s&"'\\>]+()/i].freeze
    NO_SENTENCE = /\A[^ ]*\z|\A(?:bearer|basic) |[=\n]|[a-z]\d|[a-z]{24}/i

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
        when Symbol then withhold_text(value.name, secret).then { _1.is_a?(String) ? _1.to_sym : _1 }
        when Hash then withhold_pairs(value, secret)
        when Array then withhold_items(value, secret && !value.all? { message?(_1) })
        else value
        end
      end

      private

      # Validation lists these under a field's name. Headers, cookies and keys have spaces too, but are no sentences.
      def message?(item) = item.is_a?(Symbol) || (item.is_a?(String) && !NO_SENTENCE.match?(item.b))

      def withhold_items(list, secret)
        list.map { _1.is_a?(Array) && _1.size == 2 ? pair(*_1, secret) : withhold(_1, secret) }
      end

      # The details of a model's errors are like { password: [{ error: :blank }] }.
      def pair(key, inner, secret)
        [withhold(key, false), withhold(inner, (secret || name?(key)) && !([key, inner] in [:error, Symbol]))]
      end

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
