# frozen_string_literal: true

# A Rails application with default settings, and the commands that its programs share. ../applications.py has them all.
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

module Commands
  # A pipe would fill up while this process is sending.
  HANDLED = File.open("handled", "w")
  UNREAD = File.open("handled")

  def self.note(order) = HANDLED.syswrite("#{order}\n")

  def self.start
    fork do
      $stdout.reopen(File::NULL)
      exit work
    end
  end

  def self.wait(count)
    lines = +""
    sleep 0.002 while (lines << UNREAD.read).count("\n") < count
    lines.split.map(&:to_i)
  end

  def self.serve
    $stdout.sync = true
    $stdin.each_line do |line|
      command, *numbers = line.split
      puts JSON.generate(public_send(command, *numbers.map { |number| JSON.parse(number) }))
    end
  end
end
