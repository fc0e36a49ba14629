# frozen_string_literal: true

# The shop as a Rails application in one file, which is also its queen-jobs.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch('PGDATABASE')}"
require "logger"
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
  config.queen.cancel_grace = 3600 # a job that has lost its lease still reports that
end
App.initialize!

class Unavailable < StandardError; end

module Shop
  def query(*statement) = ActiveRecord::Base.connection.select_values(ActiveRecord::Base.sanitize_sql(statement))
  def up?(order, service, detail = nil) = query("SELECT call_service(?, ?, ?)", order, service, detail).first
  def call(order, service, detail = nil) = up?(order, service, detail) || raise(Unavailable, "#{service} is down")
  def book(order, what) = query("SELECT book(?, ?)::text", order, what)

  def act(order, what, name = what, **options)
    queen.step(name, **options) do
      book(order, what)
      call(order, what, queen.step_key)
    end
  end

  def pay(order, what)
    ActiveRecord::Base.transaction { book(order, what) }
    call(order, "receipt")
  end
end

class ApplicationJob < ActiveJob::Base
  include Shop
end

class CommitInStepJob < ApplicationJob
  def perform(order) = queen.step(:charge) { pay(order, "charge") }
end

class StepInTransactionJob < ApplicationJob
  def perform(order) = ActiveRecord::Base.transaction { act(order, "charge") }
end

class CreditJob < ApplicationJob
  queen_exactly_once

  def perform(order) = pay(order, "credit")
end

class CreditConsumer < Queen::Consumer
  include Shop
  consumes "events", group: "billing"
  queen_exactly_once

  def consume(order) = pay(order, "credit")
end

class CreditInStepJob < ApplicationJob
  queen_exactly_once

  def perform(order)
    book(order, "credit")
    queen.step(:receipt) { call(order, "receipt") }
  end
end

class CheckoutJob < ApplicationJob
  queue_as :checkout

  def perform(order)
    act(order, "charge")
    act(order, "ship")
  end
end

class WaitInStepJob < ApplicationJob
  def perform(order)
    queen.step(:charge) do
      book(order, "charge")
      queen.sleep_for("cooling off", 1.day)
      book(order, "receipt")
    end
  end
end

class CaughtWaitJob < ApplicationJob
  def perform(order)
    suppress(Exception) { queen.sleep_for("cooling off", 1.day) }
    act(order, "ship")
  end
end

class PollingJob < ApplicationJob
  def perform(order)
    (0..).each do |n|
      break if queen.step("ask #{n}") { up?(order, "export") }

      queen.sleep_for("nap #{n}", 1.day)
    rescue Exception # rubocop:disable Lint/RescueException
      next
    end
    act(order, "download")
  end
end

class GuardClauseJob < ApplicationJob
  def perform(order)
    return if query("SELECT is_charged(?)", order).first

    act(order, "charge")
    act(order, "ship") if queen.wait_for(:approval)
  end
end

class ResultTypesJob < ApplicationJob
  def perform(order)
    quote = queen.step(:quote) do
      made = [Date.new(2001, 2, 3), Time.utc(2001, 2, 3, 4, 5, 6), { total: BigDecimal("9.90") }, :paid, "2001-02-03"]
      made.tap { call(order, "made", show(made)) }
    end
    call(order, "seen", show(quote))
    queen.sleep_for("cooling off", 1.day)
  end

  def show(values) = values.map { "#{_1.class} #{_1.inspect}" }.join(", ")
end

class CompensationJob < ApplicationJob
  def perform(order)
    act(order, "charge")
    begin
      act(order, "ship")
    rescue Unavailable
      act(order, "refund")
    end
    queen.sleep_for("cooling off", 1.day)
  end
end

class PlainRefundJob < ApplicationJob
  def perform(order)
    act(order, "ship")
  rescue Unavailable
    queen.step(:refund, transaction: false) { call(order, "refund") }
  ensure
    call(order, "unwinding")
  end
end

class ThreeTriesJob < ApplicationJob
  def perform(order)
    return if 3.times.any? { suppress(Unavailable) { act(order, "ship") } }

    act(order, "refund")
    queen.sleep_for("cooling off", 1.day)
  end
end

class AlertingJob < ApplicationJob
  def perform(order)
    act(order, "ship")
  rescue Unavailable
    act(order, "alert")
    queen.sleep_for("cooling off", 1.day)
    raise
  end
end

class NoCleanupJob < ApplicationJob
  def perform(order)
    queen.cancellable do
      act(order, "charge")
      queen.wait_for(:approval)
      act(order, "ship")
    end
  end
end

class CleanupJob < NoCleanupJob
  def perform(order)
    super
  rescue Queen::Cancelled
    act(order, "refund")
  end
end

class HastyJob < ApplicationJob
  def perform(order) = act(order, "charge", time_limit: 0.2)
end

class SingleChargeJob < ApplicationJob
  def perform(order) = act(order, "charge", max_attempts: 1)
end

class PagesJob < ApplicationJob
  def perform(order) = 6.times { |page| act(order, "page #{page}") }
end

class LongReplayJob < ApplicationJob
  def perform(_order)
    30.times do |chapter|
      10.times { |page| queen.step("page #{chapter}.#{page}") { page } }
      queen.sleep_for("nap #{chapter}", 1.day)
    end
  end
end

class ReminderJob < ApplicationJob
  def perform(order)
    reminders = 0
    act(order, "remind", "remind #{reminders += 1}") until queen.wait_for(:approval, timeout: 1.day)
    act(order, "ship")
  end
end

class TwoItemsJob < ApplicationJob
  def perform(order)
    act(order, queen.wait_for(:item), :first)
    queen.sleep_for("cooling off", 1.day)
    act(order, queen.wait_for(:item), :second)
  end
end

class ApprovalJob < ApplicationJob
  queue_as :approval

  def perform(order) = act(order, "approved: #{queen.wait_for(query('TABLE deployments').first).to_json}")
end

class SplitJob < ApplicationJob
  def perform(order)
    ended = queen.children(:parts, query('SELECT part FROM parts WHERE "order" = ?', order).map { PartJob.new(_1) })
    act(order, "#{ended.count(&:completed?)} of #{ended.size} parts")
  end
end

class PartJob < ApplicationJob
  queue_as :part
  queen_exactly_once

  def perform(order)
    book(order, "part")
    raise Queen::Fail, "a bad part" unless up?(order, "part")
  end
end

class SettleJob < ApplicationJob
  def perform(order)
    outcome = "lost"
    suppress(ActiveRecord::StatementInvalid) do
      ActiveRecord::Base.transaction do
        book(order, "settle") && call(order, "work")
        suppress(Queen::Lost) { queen.complete!("settled").then { outcome = "completed" } }
      end
    end
    call(order, "outcome", outcome)
  end
end

class SettleLateJob < SettleJob; end

class AnsweringJob < ApplicationJob
  queen_options keep_result: true
end

class WebhookJob < AnsweringJob
  def perform(event)
    options = event.symbolize_keys.slice(:keep, :missing_ok).compact_blank
    return ApprovalJob.signal_by_key(*event.values_at("key", "name", "value"), **options) if event["key"]

    Queen.signal_job(*event.values_at("queue", "id", "name", "value"), options)
  rescue ActiveRecord::StatementInvalid => e
    e.cause.is_a?(PG::UndefinedObject) ? "refused" : raise
  end
end

class ForgetJob < AnsweringJob
  def perform(arguments) = Queen.forget_failure(*arguments)
end

class CountStepsJob < AnsweringJob
  def perform(arguments) = Queen.list_steps(*arguments).size
end

class PlaceOrderJob < ApplicationJob
  def perform(order) = ApprovalJob.set(dedup_key: order).perform_later(order)
end

class PlaceFlowJob < ApplicationJob
  def perform(order)
    Queen.enqueue_flow do |flow|
      flow.add(CheckoutJob.new(order), needs: flow.add(PartJob.new(order)), dedup_key: order)
    end
  end
end
# rubocop:enable Style/Documentation

require_relative "interpreter"

exit Queen::CLI.start(ARGV)
