# frozen_string_literal: true

# Runs the orders that are ready.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
require "logger"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

# The least that Rails starts with.
class App < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr)
  config.log_level = :warn
  config.active_job.queue_adapter = :queen
end
App.initialize!

# Notes what its steps and waits have returned.
class FulfilJob < ActiveJob::Base
  def perform(name)
    samples = JSON.parse(value("SELECT samples()::text"))
    seen = { steps: samples.map.with_index { |sample, n| queen.step("sample #{n}") { sample } },
             named: queen.step("approval#2") { value("SELECT note(?, 'approval#2')", name) },
             waited: wait(name), early: queen.wait_for("early#2") }
    queen.step(:ship) { value("SELECT note(?, 'ship', ?)", name, JSON.generate(seen)) }
  end

  def wait(name)
    case name.split.first
    when "sleep" then Array(queen.sleep_for(:trial, 7.days))
    when "children" then queen.children(:parts) { |flow| 2.times { flow.add_message("parts", name) } }.map(&:result)
    when "signal" then [queen.wait_for(:approval)]
    else Array.new(2) { queen.wait_for(:approval) }
    end
  end

  def value(*statement) = ActiveRecord::Base.connection.select_value(ActiveRecord::Base.sanitize_sql(statement))
end

Queen::Worker.new(queues: ["orders"], concurrency: 1, burst: true).run
