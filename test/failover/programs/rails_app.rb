# frozen_string_literal: true

# A Rails application in one file, which is also its queen-jobs.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch('PGDATABASE')}?pool=20&prepared_statements=false"
require "logger"
require "net/http"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

# rubocop:disable Style/Documentation
class App < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr)
  config.log_level = :warn
  config.active_job.queue_adapter = :queen
end
App.initialize!

module Ledger
  BOOK = 'INSERT INTO bookings ("order", what) VALUES ($1, $2)'

  def book(order, what) = ActiveRecord::Base.connection.exec_query(BOOK, "Book", [order, what])

  def book_and_complete(order, what)
    ActiveRecord::Base.transaction do
      book(order, what)
      queen.complete!(("shipped" if order.include?("result")))
    end
  end

  # Returns when the test lets the job go on.
  def reach(order, point)
    url = URI(ENV.fetch("WORK_URL"))
    Net::HTTP.start(url.host, url.port, read_timeout: nil) do |http|
      http.post(url.path, JSON.generate(name: "#{order} #{point}"), "Queen-Attempt" => queen.attempt.to_s)
    end
    ActiveRecord::Base.connection.verify!
  end
end

class WholeJob < ActiveJob::Base
  include Ledger

  around_perform do |job, perform|
    reach(job.arguments.first, "before")
    perform.call
    reach(job.arguments.first, "after")
  end
  queen_exactly_once

  def perform(order) = book(order, "charge")
end

class SteppedJob < ActiveJob::Base
  include Ledger

  def perform(order)
    reach(order, "before")
    queen.step(:charge) { book(order, "charge") && nil }
    reach(order, "after")
    queen.step(:ship) { book(order, "ship") && nil } if order.include?("next_step")
    book_and_complete(order, "ship") if order.include?("completion")
  end
end

class BillingConsumer < Queen::Consumer
  include Ledger
  consumes "events", group: "billing"

  def consume(event)
    order, what = event.values_at("order", "what")
    reach(order, "before") if what == "charge"
    book_and_complete(order, what)
    reach(order, "after")
  end
end
# rubocop:enable Style/Documentation

exit Queen::CLI.start(ARGV)
