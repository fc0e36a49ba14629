# frozen_string_literal: true

# See exchange.py.
require "openssl"
require "queen"
require_relative "config/initializers/queen"

ActiveRecord::Base.establish_connection(adapter: "postgresql")
queue, *ids = ARGV
ids.each do |id|
  job = Queen.get_job(queue, id)
  Queen.enqueue("#{queue}.next", [job["payload"] || job["message"]])
end
