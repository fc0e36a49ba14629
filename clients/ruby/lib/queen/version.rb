# frozen_string_literal: true

module Queen
  VERSION = "1.4.0"
end
