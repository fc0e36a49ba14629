# frozen_string_literal: true

# A Rails application in one file. `rails_app.rb work ARGUMENT…` is its queen-jobs, `rails_app.rb produce` the producer.
ENV["DATABASE_URL"] = "postgresql:///#{ENV.fetch("PGDATABASE")}?prepared_statements=false"
require "fiddle"
require "json"
require "bigdecimal/util"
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
  rule = { class: "PostJob", args: [{ "name" => "rule" }], queue: "idle3", cron: "0 0 29 2 *" }
  config.queen.recurring = ENV["RULES"].split.to_h { |name| [name, rule] } unless ENV.fetch("RULES", "").empty?
  config.queen.application = ENV["APPLICATION"] if ENV["APPLICATION"].present?
end
App.initialize!

class Current < ActiveSupport::CurrentAttributes
  attribute :tenant, :delay
end

module Harness
  class Flaky < StandardError; end

  # It keeps the interpreter lock, so no other thread runs.
  POLL = Fiddle::Function.new(Fiddle::Handle::DEFAULT["poll"], [Fiddle::TYPE_VOIDP, Fiddle::TYPE_LONG, Fiddle::TYPE_INT],
                              Fiddle::TYPE_INT, need_gvl: true)
  SERVICE = URI(ENV.fetch("WORK_URL"))

  def self.call(message, queen)
    head, body = post(message, queen).split("\r\n\r\n", 2)
    status = head[/ (\d+)/, 1].to_i
    delay = head[/^Retry-After: (\d+)/, 1]&.to_i
    body.force_encoding(Encoding::UTF_8)
    raise Queen::Fail, body if status == 422
    raise Queen::Postpone.new(body, delay: delay) if status == 429

    Current.delay = delay
    raise Flaky, body if delay && message["name"].include?("-framework")
    raise Queen::Retry.new(body, delay: delay) if delay
    raise body if status >= 300
  end

  def self.post(message, queen)
    body = JSON.generate(message.transform_values { |value| value.is_a?(Numeric) ? value.to_d.to_s("F") : value })
    fields = { "Content-Length" => body.bytesize, "Idempotency-Key" => queen.idempotency_key,
               "Queen-Attempt" => queen.attempt, "Handler-Pid" => Process.pid, "Inherited" => Current.tenant,
               **queen.headers.slice("traceparent", "tracestate") }.compact
    name = Current.tenant = message["name"]
    fork { sleep 3600 } if name.include?("-forking")
    TCPSocket.open(SERVICE.host, SERVICE.port) do |socket|
      socket.write("POST #{SERVICE.path} HTTP/1.0\r\n#{fields.map { "#{_1}: #{_2}\r\n" }.join}\r\n#{body}")
      await(socket, name, queen)
      socket.read
    end
  end

  def self.await(socket, name, queen)
    if name.include?("-blocking")
      nil until POLL.call([socket.fileno, IO::READABLE, 0].pack("iss"), 1, -1) == 1
    elsif name.include?("-deaf")
      Thread.handle_interrupt(Object => :never) { nil until socket.wait_readable(0.05) }
    else
      (raise "the handler was signalled" if queen.cancelled?) until socket.wait_readable(0.05)
    end
  end
end

class PostJob < ActiveJob::Base
  retry_on Harness::Flaky, attempts: 3, wait: ->(_) { Current.delay }

  def perform(message)
    return Harness.call(message, queen) unless ENV.key?("FLOWS") && message["name"].match?(/-flow(?!.*-child)/)

    *children, last = %w[child1 child2 last].map { |part| { "name" => "#{message["name"]}-#{part}" } }
    queen.step(:first, transaction: false) { Harness.call(message, queen) }
    queen.children(:children) { |flow| children.each { |child| flow.add(PostJob.new(child), queue: queue_name) } }
    queen.sleep_for(:rest, 1)
    Harness.call(last, queen)
  end
end

class PostConsumer < Queen::Consumer
  consumes "events", group: "billing"

  def consume(message)
    raise TypeError, "a message needs a name" unless message.is_a?(Hash)

    Harness.call(message, queen)
  end
end

load File.expand_path("../../exe/queen-jobs", $LOAD_PATH.resolve_feature_path("queen").last) if ARGV.shift == "work"

class Elsewhere < ActiveRecord::Base
  self.abstract_class = true
  establish_connection "postgresql:///postgres?prepared_statements=false"
end

def produce(request)
  model = request["elsewhere"] ? Elsewhere : ActiveRecord::Base
  model.transaction do
    model.connection.execute(request["elsewhere"]) if request["elsewhere"]
    request["rows"].each do |row|
      queue, message, partition, options = row.values_at("queue", "message", "partition", "options")
      if partition
        Queen.push(queue, message, partition: partition, **options.symbolize_keys)
      else
        options["priority"] &&= -1
        PostJob.set(queue: queue, **options.symbolize_keys).perform_later(message)
      end
    end
    raise ActiveRecord::Rollback unless request["commit"]
  end
rescue ActiveRecord::RecordNotUnique
  raise unless request["elsewhere"]
end

$stdout.sync = true
$stdin.each_line do |line|
  produce(JSON.parse(line))
  [ActiveRecord::Base, Elsewhere].each { _1.connection_pool.disconnect! }
  puts
end
