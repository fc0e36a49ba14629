# frozen_string_literal: true

# See exchange.py.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
require "logger"
require "openssl"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

# It loads the codec from config/initializers.
class App < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr)
  config.log_level = :warn
  config.active_job.queue_adapter = :queen
end
App.initialize!

action, queue, *ids = ARGV
NEXT = "#{queue}.next".freeze

class EchoJob < ActiveJob::Base
  def perform(*arguments) = Queen.enqueue(NEXT, [arguments, queen.wait_for(:value), queen.wait_for(:bare)])
end

if action == "work"
  Queen::Worker.new(queues: [queue], burst: true).run
else
  ids.each do |id|
    job = Queen.get_job(queue, id)
    next Queen.enqueue(NEXT, [job["payload"] || job["message"]]) if action == "relay"

    copy = Queen.enqueue(NEXT, job["message"])
    Queen.signal_job(NEXT, copy, :value, job["message"])
    Queen.signal_job(NEXT, copy, :bare)
  end
end
