# frozen_string_literal: true

# rails_app.rb store|resend|work: fills the queue "stored", repeats a dedup key, or prints what the jobs get.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
require "logger"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

STORING = ARGV.first == "store"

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

# Fails while the jobs are being stored.
class NoteJob < ActiveJob::Base
  queue_as :stored
  retry_on IOError, wait: 100.years

  def perform(kind, *values, **named)
    raise(kind == "retried" ? IOError : Queen::Fail, kind) if STORING

    seen = [values, values.map { _1.class.name }, named, job_id, executions, priority, queen.key, queen.headers["shop"]]
    puts "#{kind} #{JSON.generate(seen, ascii_only: true)} #{queen.idempotency_key}"
  end
end

if ARGV.first == "resend"
  NoteJob.set(dedup_key: "once").perform_later("duplicate")
  exit
end
%w[retried dead].each { |kind| NoteJob.perform_later(kind) } if STORING
Queen::Worker.new(queues: ["stored"], concurrency: 1, burst: true).run
if STORING
  NoteJob.perform_later("plain", 1.5, nil, "größe", :symbol, Date.new(2001), { "zz" => 1, "a" => [true] }, to: "ann")
  NoteJob.perform_later("inexact", "\0")
  NoteJob.set(priority: -1, key: "ann", dedup_key: "once", headers: { shop: "north" }).perform_later("options")
  NoteJob.set(wait_until: Time.utc(2999)).perform_later("scheduled")
end
