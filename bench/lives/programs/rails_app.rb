# frozen_string_literal: true

# A Rails application in one file, with default settings. ../applications.py has the commands.
# It heeds the variables EXACTLY_ONCE and BY_HAND.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch("PGDATABASE")}"
require "json"
require "logger"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"
require "queen/cli"

class App < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr, level: :warn)
  config.log_level = :warn
  config.active_job.queue_adapter = :queen
end
App.initialize!

# A pipe would fill up while this process is sending.
HANDLED = File.open("handled", "a")
UNREAD = File.open("handled")

EXACTLY_ONCE, BY_HAND = %w[EXACTLY_ONCE BY_HAND].map { |name| ENV[name] == "1" }

class OrderJob < ActiveJob::Base
  queen_exactly_once if EXACTLY_ONCE && !BY_HAND

  def perform(order, _note)
    ActiveRecord::Base.connection.execute("INSERT INTO effects VALUES (#{order})") if EXACTLY_ONCE
    HANDLED.syswrite("#{order}\n")
  end
end

module ByHand
  TAKE = "SELECT message_id, receipt, message FROM queen.dequeue_many('default', 5, NULL, '1 s', $1, $2)"

  def self.run
    done = []
    # Active Job gives the thread's connection back after a job outside a transaction, and taking it again costs a ping.
    @connection = EXACTLY_ONCE ? ActiveRecord::Base.connection : ActiveRecord::Base.connection_pool.checkout
    loop do
      jobs = query(TAKE, [0, 1].map { |column| "{#{done.map { |job| job[column] }.join(",")}}" })
      jobs.each { |id, receipt, message| EXACTLY_ONCE ? perform_once(id, receipt, message) : perform(message) }
      done = jobs unless EXACTLY_ONCE
    end
  end

  def self.perform(message) = ActiveJob::Base.execute(JSON.parse(message))

  def self.perform_once(id, receipt, message)
    ActiveRecord::Base.transaction do
      perform(message)
      query("SELECT queen.complete($1, $2)", [id, receipt])
    end
  end

  def self.query(sql, values)
    @connection.exec_query(sql, "SQL", values.map { |value| bind(value) }, prepare: true).rows
  end

  def self.bind(value) = ActiveRecord::Relation::QueryAttribute.new(nil, value, ActiveModel::Type.default_value)
end

module Commands
  def self.start
    fork do
      $stdout.reopen(File::NULL)
      ByHand.run if BY_HAND
      exit Queen::CLI.start(["default"])
    end
  end

  def self.send(first, count, pause)
    count.times do |n|
      due = Process.clock_gettime(Process::CLOCK_MONOTONIC) + pause
      OrderJob.perform_later(first + n, "as an application would enqueue it, with all that belongs to it")
      sleep [due - Process.clock_gettime(Process::CLOCK_MONOTONIC), 0].max
    end
  end

  def self.fill(first, count)
    ActiveRecord::Base.transaction { send(first, count, 0) }
  end

  def self.wait(count)
    lines = +""
    sleep 0.002 while (lines << UNREAD.read).count("\n") < count
    lines.split.map(&:to_i)
  end
end

$stdout.sync = true
$stdin.each_line do |line|
  command, *numbers = line.split
  puts JSON.generate(Commands.public_send(command, *numbers.map { |number| JSON.parse(number) }))
end
