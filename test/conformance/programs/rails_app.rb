# frozen_string_literal: true

# A Rails application in one file. `rails_app.rb work ARGUMENT…` is its queen-jobs, `rails_app.rb produce` the producer.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch("PGDATABASE")}?prepared_statements=false"
require "json"
require "logger"
require "socket"
require "rails"
require "active_record/railtie"
require "active_job/railtie"
require "activejob-queen"

class App < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.cache_classes = true
  config.logger = Logger.new($stderr, level: :warn)
  config.log_level = :warn
  config.active_job.queue_adapter = :queen
end
App.initialize!

module Harness
  SERVICE = URI(ENV.fetch("WORK_URL"))

  def self.call(message, queen)
    head, body = post(message, queen).split("\r\n\r\n", 2)
    status = head[/ (\d+)/, 1].to_i
    delay = head[/^Retry-After: (\d+)/, 1]&.to_i
    body.force_encoding(Encoding::UTF_8)
    raise Queen::Fail, body if status == 422
    raise Queen::Postpone.new(delay: delay) if status == 429
    raise Queen::Retry.new(body, delay: delay) if delay
    raise body if status >= 300
  end

  def self.post(message, queen)
    body = JSON.generate(message)
    fields = { "Content-Length" => body.bytesize, "Idempotency-Key" => queen.idempotency_key,
               "Queen-Attempt" => queen.attempt, **queen.headers.slice("traceparent", "tracestate") }
    TCPSocket.open(SERVICE.host, SERVICE.port) do |socket|
      socket.write("POST / HTTP/1.0\r\n#{fields.map { |name, value| "#{name}: #{value}\r\n" }.join}\r\n#{body}")
      (raise "the handler was signalled" if queen.cancelled?) until socket.wait_readable(0.05)
      socket.read
    end
  end
end

class PostJob < ActiveJob::Base
  def perform(message) = Harness.call(message, queen)
end

class PostConsumer < Queen::Consumer
  consumes "events", group: "billing"

  def consume(message)
    raise Queen::Fail, "a message needs a name" unless message.is_a?(Hash)

    Harness.call(message, queen)
  end
end

exit Queen::CLI.start(ARGV.drop(1)) if ARGV.first == "work"

$stdout.sync = true
$stdin.each_line do |line|
  request = JSON.parse(line)
  ActiveRecord::Base.transaction do
    request["rows"].each do |row|
      queue, message, partition, headers = row.values_at("queue", "message", "partition", "headers")
      if partition
        Queen.push(queue, message, partition: partition, headers: headers)
      else
        PostJob.set(queue: queue, headers: headers).perform_later(message)
      end
    end
    raise ActiveRecord::Rollback unless request["commit"]
  end
  ActiveRecord::Base.connection_pool.disconnect!
  puts
end
