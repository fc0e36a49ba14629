# frozen_string_literal: true

require "bigdecimal"

module Queen
  # The numbers in JSON that a float would change. They arrive as BigDecimal, and are numbers again when they are sent
  # on, while as_json makes a string of any other BigDecimal.
  module Decimals
    # By identity, since a BigDecimal can have neither a subclass nor a mark.
    RECEIVED = ObjectSpace::WeakMap.new
    # A float keeps 15 digits.
    SHORT = /\A-?[\d.]{1,16}\z/

    # Stands for such a number on its way through as_json and JSON.generate.
    class Literal
      # Written out, a larger exponent could fill the memory.
      def initialize(decimal) = @digits = decimal.to_s(decimal.exponent.abs < 1000 ? "F" : "E")
      def as_json(*) = self
      def to_json(*) = @digits
    end

    # From Rails 7.2 on, Active Job refuses a BigDecimal that it has not serialized itself.
    module Arguments
      private

      def deserialize_argument(argument) = argument.is_a?(BigDecimal) ? argument : super
    end

    class << self
      # JSON.parse calls this with each number that is no integer.
      def try_convert(digits)
        return digits.to_f if SHORT.match?(digits)

        decimal = BigDecimal(digits)
        float = digits.to_f
        BigDecimal(float.to_s) == decimal ? float : decimal.tap { RECEIVED[decimal] = true }
      end

      def received?(value)
        case value
        when Array then value.any? { received?(_1) }
        when Hash then value.each_value.any? { received?(_1) }
        else value.is_a?(BigDecimal) && RECEIVED.key?(value)
        end
      end

      # Most processes never receive one, and so search nothing.
      def as_literals(value)
        return value if RECEIVED.size.zero? || !received?(value)

        case value
        when Array then value.map { as_literals(_1) }
        when Hash then value.transform_values { as_literals(_1) }
        else Literal.new(value)
        end
      end
    end
  end
end
