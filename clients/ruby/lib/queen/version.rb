# frozen_string_literal: true

module Queen
  VERSION = "1.3.0"
end
