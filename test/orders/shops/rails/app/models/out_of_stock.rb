# frozen_string_literal: true

# The reason to refund an approved order.
class OutOfStock < StandardError
end
