# frozen_string_literal: true

# A Rails application in one file, with default settings. ../applications.py has the commands.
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

class OrderJob < ActiveJob::Base
  def perform(order, _note)
    HANDLED.syswrite("#{order}\n")
  end
end

module Commands
  def self.start
    fork do
      $stdout.reopen(File::NULL)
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
