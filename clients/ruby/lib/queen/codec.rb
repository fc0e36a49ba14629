# frozen_string_literal: true

module Queen
  # Turns Ruby's values into what queen stores, and back.
  #
  # A job is stored as jsonb, which people can read and search, but which sorts keys, rewrites some numbers and refuses
  # NUL. So the order of keys is noted beside the job, and a job that jsonb would change in another way is stored as
  # the bytes of its JSON.
  module Codec
    # From here on, Ruby writes a float with an exponent, and jsonb turns that into an integer.
    FLOAT_LIMIT = 1e15
    # PostgreSQL's numeric has at most 131,072 digits.
    INTEGER_BITS = 435_000
    KEY_ORDER = "key_order"
    ARRAY = PG::TextEncoder::Array.new

    class << self
      # Returns the field of queen.enqueue_many that holds the job: message or payload.
      def dump_job(data)
        json = generate(data)
        orders = {}
        return { payload: [json].pack("m0") } unless fits_jsonb?(data, orders)

        orders.delete(data.keys.sort)
        unsorted = orders.values.reject { |keys| keys == keys.sort_by { |key| [key.bytesize, key] } }
        { message: unsorted.empty? ? data : data.merge(KEY_ORDER => unsorted) }
      end

      def load_job(json)
        restore_job(parse(json))
      end

      def restore_job(data)
        orders = data.delete(KEY_ORDER) if data.is_a?(Hash)
        orders ? reorder(data, orders.index_by(&:sort)) : data
      end

      # The value as JSON sees it, for readers in any language.
      def plain(value)
        raise EncodeError, "JSON has neither NaN nor Infinity: pass nil or a string" unless finite?(value)

        json = Decimals.as_literals(value).as_json
        raise EncodeError, "PostgreSQL's JSON cannot hold the character NUL: encode the text as Base64" if nul?(json)

        json
      end

      def generate(value)
        JSON.generate(Decimals.as_literals(value), max_nesting: false, allow_nan: true)
      rescue JSON::GeneratorError, EncodingError
        raise EncodeError, "a string is not valid UTF-8: pass binary data as Base64"
      end

      def parse(json)
        JSON.parse(json, max_nesting: false, allow_nan: true, decimal_class: Decimals)
      end

      # The name of a queue, partition or key. A record is named by its global id.
      def name(value)
        text = utf8(identify(value).to_s)
        return text if text.valid_encoding? && text.bytesize.between?(1, 255) && !text.match?(/[\x00-\x1f\x7f]/)

        raise EncodeError, "#{text.scrub[0, 80].inspect} is no valid name or key: " \
                           "use 1 to 255 bytes of UTF-8 without control characters"
      end

      def choice(option, value, choices)
        return value&.to_s if value.nil? || choices.include?(value.to_s)

        raise ArgumentError, "#{option} must be one of #{choices.join(', ')}, not #{value.inspect}"
      end

      def id(value)
        return value.downcase if value.is_a?(String) && value.b.match?(/\A\h{8}-\h{4}-7\h{3}-\h{4}-\h{12}\z/)

        raise ArgumentError, "#{value.inspect[0, 80]} is no id of queen's: pass provider_job_id, not its job_id"
      end

      # Binary strings, such as those from a socket, are taken for UTF-8. The result may be invalid.
      def utf8(text)
        text.encode(Encoding::UTF_8)
      rescue EncodingError
        text.dup.force_encoding(Encoding::UTF_8)
      end

      def interval(seconds)
        format("%.6f seconds", Float(seconds))
      end

      def time_limit(value)
        return if value.nil?
        return value.to_f if value.is_a?(Numeric) && value.to_f.positive? && value.to_f.finite?

        raise ArgumentError, "time_limit must be a positive number of seconds, not #{value.inspect[0, 80]}"
      end

      def array(texts)
        ARRAY.encode(texts).force_encoding(Encoding::UTF_8)
      end

      def timestamp(time)
        (time.is_a?(Numeric) ? Time.at(time) : time.to_time).getutc.round(6).iso8601(6)
      end

      private

      # The text of an array would have all the columns of its records, which change and may be secret.
      def identify(value)
        case value
        when Array then value.map { |item| identify(item) }
        when Hash then value.transform_values { |item| identify(item) }
        else value.respond_to?(:to_global_id) ? value.to_global_id.to_s : value
        end
      end

      # Also collects the order of each set of keys. Two orders of one set cannot be told apart later.
      def fits_jsonb?(value, orders)
        case value
        when String, Symbol then !nul?(value)
        when Float then value.abs < FLOAT_LIMIT && value.to_s != "-0.0"
        when Integer then value.bit_length < INTEGER_BITS
        when Array then value.all? { |item| fits_jsonb?(item, orders) }
        when Hash then keys_fit_jsonb?(value, orders) && fits_jsonb?(value.values, orders)
        else true
        end
      end

      def keys_fit_jsonb?(hash, orders)
        keys = own_keys(hash)
        (orders[keys.sort] ||= keys) == keys && !nul?(keys)
      end

      # Active Job removes the keys that it has added, so their place does not matter.
      def own_keys(hash)
        hash.keys.map(&:to_s).reject { |key| key.start_with?("_aj_") }
      end

      def reorder(value, orders)
        case value
        when Array then value.map { |item| reorder(item, orders) }
        when Hash
          keys = orders.fetch(own_keys(value).sort, []) | value.keys
          keys.index_with { |key| reorder(value.fetch(key), orders) }
        else value
        end
      end

      def finite?(value)
        value.is_a?(Array) || value.is_a?(Hash) ? value.all? { |item| finite?(item) } : value.try(:finite?) != false
      end

      def nul?(value)
        case value
        when String, Symbol then value.to_s.b.include?("\0")
        when Array, Hash then value.any? { |item| nul?(item) }
        else false
        end
      end
    end
  end
end
