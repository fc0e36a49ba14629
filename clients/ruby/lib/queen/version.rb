# frozen_string_literal: true

module Queen
  VERSION = "2.0.0"
end
