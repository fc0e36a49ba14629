# frozen_string_literal: true

ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
require "logger"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

class Shop < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr)
  config.active_job.queue_adapter = :queen
end
Shop.initialize!

class ApplicationJob < ActiveJob::Base
  queue_as :rails

  def perform(order)
    raise KeyError, "no tax rate" if File.exist?(order)
  end
end

%w[Invoice Receipt Refund Report Welcome].each { |kind| Object.const_set("#{kind}Job", Class.new(ApplicationJob)) }

exit Queen::CLI.start(["rails"]) if ARGV.first == "work"

$stdin.each_line do |line|
  kind, order = line.split
  "#{kind.capitalize}Job".constantize.perform_later(order)
end
