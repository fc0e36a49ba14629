# frozen_string_literal: true

require "queen"
