# frozen_string_literal: true

module Queen
  VERSION = "1.2.0"
end
