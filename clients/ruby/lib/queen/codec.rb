# frozen_string_literal: true

module Queen
  # Turns Ruby's values into what queen stores, and back.
  #
  # A job is stored as JSON, which people can read and search. It may pass through jsonb, which sorts keys, rewrites
  # some numbers and refuses NUL. So the order of keys is noted beside the job, and a job that jsonb would change in
  # another way is stored as the bytes of its JSON.
  module Codec
    # From here on, Ruby writes a float with an exponent, and jsonb turns that into an integer.
    FLOAT_LIMIT = 1e15
    # PostgreSQL's numeric has at most 131,072 digits.
    INTEGER_BITS = 435_000
    KEY_ORDER = "key_order"
    # How a job begins that has not passed through jsonb, which would put a space after the colon.
    AS_WRITTEN = '{"job_class":"'
    ARRAY = PG::TextEncoder::Array.new

    # JSON that is generated already.
    Text = Struct.new(:json) do
      def to_json(*) = json
    end

    class << self
      # Returns the field of queen.enqueue_many that holds the job: message or payload.
      def dump_job(data)
        json = generate(data)
        lists = {}
        fits = fits_jsonb?(data.values, lists) && !(json.include?("\\u0000") && nul?(data))
        note = fits && order_note(lists.keys) or return { payload: [json].pack("m0") }
        { message: Text.new(json.insert(-2, note)) }
      end

      def load_job(json)
        restore_job(parse(json))
      end

      def restore_job(data, in_order: false)
        orders = data.delete(KEY_ORDER) if data.is_a?(Hash)
        return data if in_order || !orders

        by_set = orders.index_by(&:sort)
        reorder(data, Hash.new { |known, keys| known[keys] = by_set.fetch(own_keys(keys).sort, []) | keys })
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

      # For numbers. Also collects the keys of each hash.
      def fits_jsonb?(values, lists)
        values.all? do |value|
          case value
          when String, nil then true
          when Integer then value.bit_length < INTEGER_BITS
          when Float then value.zero? ? value.to_s == "0.0" : value.abs < FLOAT_LIMIT
          when Array then fits_jsonb?(value, lists)
          when Hash then (lists[value.keys] = true) && fits_jsonb?(value.values, lists)
          else true
          end
        end
      end

      # The member KEY_ORDER, or nil if a set of keys has two orders, which cannot be told apart later. Most jobs have
      # the same keys as the one before.
      def order_note(lists)
        known, note = @last_note
        return note if known == lists

        orders = lists.map { own_keys(_1) }.uniq
        return if orders.uniq(&:sort).size < orders.size

        unsorted = orders.reject { |keys| keys == keys.sort_by { |key| [key.bytesize, key] } }
        (@last_note = [lists, unsorted.empty? ? "" : %(,"#{KEY_ORDER}":#{generate(unsorted)})]).last
      end

      # Active Job removes the keys that it has added, so their place does not matter.
      def own_keys(keys) = keys.map(&:to_s).reject { |key| key.start_with?("_aj_") }

      def reorder(value, orders)
        case value
        when Array then value.map { |item| reorder(item, orders) }
        when Hash then orders[value.keys].to_h { |key| [key, reorder(value.fetch(key), orders)] }
        else value
        end
      end

      def finite?(value)
        case value
        when String, Integer then true
        when Array then value.all? { |item| finite?(item) }
        when Hash then finite?(value.keys) && finite?(value.values)
        else value.try(:finite?) != false
        end
      end

      def nul?(value)
        case value
        when String, Symbol then value.to_s.b.include?("\0")
        when Array then value.any? { |item| nul?(item) }
        when Hash then nul?(value.keys) || nul?(value.values)
        else false
        end
      end
    end
  end
end
