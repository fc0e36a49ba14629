# A Rails application in one file.
# `ruby shop.rb CUSTOMER AMOUNT` makes a payment; `queen-jobs -r ./shop.rb` sends receipts and books payments.
ENV["DATABASE_URL"] ||= "postgresql:///app"
require "logger"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

class Shop < Rails::Application
  config.root = __dir__
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr, level: :warn)
  config.active_job.queue_adapter = :queen
end
Shop.initialize!

class Payment < ActiveRecord::Base
  # Still in the transaction: the row, the job and the event, or none of them.
  after_create do
    ReceiptJob.perform_later(customer, amount.to_s)
    Queen.push("payments", { id:, amount: }, partition: customer)
  end
end

class Booking < ActiveRecord::Base
end

class ReceiptJob < ActiveJob::Base
  # A job may run twice, so give a real mail service queen.idempotency_key.
  def perform(customer, amount)
    puts "Thank you for #{amount}, #{customer}"
  end
end

class BillingConsumer < Queen::Consumer
  consumes "payments", group: "billing"

  # The booking commits with the acknowledgement, so it happens exactly once.
  def consume(event)
    Booking.transaction do
      Booking.create!(payment: event["id"], amount: event["amount"])
      queen.complete!
    end
  end
end

Payment.create!(customer: ARGV[0], amount: ARGV[1]) if $PROGRAM_NAME == __FILE__
