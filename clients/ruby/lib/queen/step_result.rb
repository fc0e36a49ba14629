# frozen_string_literal: true

require "bigdecimal"

module Queen
  # Keeps the types in a step's result. What JSON lacks is stored as {"$queen": KIND, "value": …}. A result that was
  # stored as plain JSON is read as it is.
  module StepResult
    TAG = "$queen"
    KINDS = %i[decimal indifferent symbols pairs active_job unsaved withheld].to_h { [_1, "ruby/#{_1}"] }.freeze

    # Stands for an object that was left out, with whatever secrets it had. Many blocks return one by accident, so only
    # a job that uses it becomes a dead letter.
    class Unsaved
      attr_reader :class_name

      def initialize(class_name) = @class_name = class_name
      def respond_to_missing?(*) = false

      def method_missing(*)
        raise Fail, "a step has returned a #{class_name}, which is not stored, since Active Job cannot serialize it: " \
                    "return plain values, such as its as_json"
      end

      %i[to_s as_json to_json try ==].each { |name| define_method(name) { |*| method_missing(name) } }
    end

    # Stands for a credential in a saved error. With to_str, a string that is compared with it asks it.
    class Withheld < Unsaved
      def to_str = method_missing(:to_str)
      def inspect = "[withheld]"

      def method_missing(*) # rubocop:disable Style/MissingRespondToMissing
        raise Fail, "a replay has used a credential in a step's error, which is not saved: read it inside the step"
      end
    end

    class << self
      # The block may give the substitute for an object that Active Job cannot serialize.
      def pack(value, &other)
        case value
        when nil, true, false, Integer, Float, String then value
        when Array then value.map { pack(_1, &other) }
        when Hash then pack_hash(value, &other)
        when BigDecimal then pack_decimal(value)
        when Withheld then tag(:withheld, value.class_name)
        when Unsaved then tag(:unsaved, value.class_name)
        else tag(:active_job, ActiveJob::Arguments.serialize([value]).first)
        end
      rescue ActiveJob::SerializationError
        other ? pack(other.call(value)) : tag(:unsaved, value.class.to_s)
      end

      def unpack(stored)
        return stored.map { unpack(_1) } if stored.is_a?(Array)
        return stored unless stored.is_a?(Hash)

        kind_of(stored)&.then { return revive(_1, stored["value"]) }
        stored.transform_values { unpack(_1) }
      end

      def json(value) = Codec.parse(Codec.generate(Codec.plain(value)))

      private

      def tag(kind, value) = { TAG => KINDS.fetch(kind), "value" => value }
      def kind_of(hash) = (KINDS.key(hash[TAG]) if hash.size == 2 && hash.key?("value"))

      # Before Rails 7.1, Active Job makes a string of it.
      def pack_decimal(value) = Decimals.received?(value) ? value : tag(:decimal, value.to_s("F"))

      def pack_hash(hash, &other)
        return tag(:indifferent, pack(hash.to_hash, &other)) if hash.is_a?(ActiveSupport::HashWithIndifferentAccess)
        return hash.transform_values { pack(_1, &other) } if hash.keys.all?(String) && !kind_of(hash)

        hash.keys.all?(Symbol) ? tag(:symbols, pack(hash.stringify_keys, &other)) : tag(:pairs, pack(hash.to_a, &other))
      end

      def revive(kind, value)
        case kind
        when :decimal then BigDecimal(value)
        when :indifferent then unpack(value).with_indifferent_access
        when :symbols then unpack(value).symbolize_keys
        when :unsaved then Unsaved.new(value)
        when :withheld then Withheld.new(value)
        when :pairs then unpack(value).to_h
        else deserialize(value)
        end
      end

      # Many blocks return a record by accident. If that is deleted, the job must neither fail, nor take another branch,
      # nor meet its discard_on for missing arguments.
      def deserialize(value)
        ActiveJob::Arguments.deserialize([value]).first
      rescue ActiveJob::DeserializationError => e
        id = GlobalID.parse(value["_aj_globalid"]) if e.cause.is_a?(ActiveRecord::RecordNotFound)
        raise Error, "the result of a step cannot be read: #{e.message}", cause: nil unless id

        id.model_class.instantiate(Array(id.model_class.primary_key).zip(Array(id.model_id)).to_h)
      end
    end
  end
end
