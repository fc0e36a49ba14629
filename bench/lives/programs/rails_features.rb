# frozen_string_literal: true

# One feature through the gem, or by hand with Active Record. ../interfaces/features.py says what each must do.
require_relative "rails_base"

FEATURE = ENV.fetch("FEATURE")
BY_HAND = ENV["BY_HAND"] == "1"
ITEMS = JSON.parse(File.read("#{ENV.fetch('BYTES')}.json"))
STEPS = Array.new(5) { "step #{_1}" }.freeze
NAMES = Array.new(19) { "job #{_1}" }.freeze

# Also an adapter of Active Job.
module ByHand
  TAKE = "SELECT message_id, receipt, message FROM queen.dequeue_many('default', 5, NULL, '1 s', $1, $2)"
  POP = "SELECT lease, unnest(messages) " \
        "FROM queen.pop_many('events', 'g', max_partitions => 10, wait => '1 s', ack => $1)"
  ENQUEUE_AT = "SELECT queen.enqueue('default', $1, dedup_key => $2, deliver_at => to_timestamp($3))"
  ARRAY = PG::TextEncoder::Array.new

  class << self
    def enqueue_after_transaction_commit? = false
    def enqueue(job) = query("SELECT queen.enqueue('default', $1)", dump(job))
    def enqueue_at(job, time) = query(ENQUEUE_AT, dump(job), "order-#{job.arguments.first}", time)
    def enqueue_all(jobs) = query("SELECT queen.enqueue_array('default', $1)", ARRAY.encode(jobs.map { dump(_1) })).size

    def enqueue_flow(jobs)
      flow = jobs.zip(NAMES).map do |job, name|
        { queue: "default", message: job.serialize, **(name ? { name: } : { needs: NAMES }) }
      end
      query("SELECT message_id FROM queen.enqueue_flow($1)", JSON.generate(flow))
    end

    def push(queue, message, partition:)
      query("SELECT queen.push($1, $2, $3)", queue, JSON.generate(message), partition)
    end

    def work
      done = []
      # Active Job gives the thread's connection back after a job outside a transaction, and taking it again costs a ping.
      @connection = ActiveRecord::Base.connection_pool.checkout unless %w[insert once transactions].include?(FEATURE)
      loop do
        jobs = query(TAKE, ARRAY.encode(done.pluck(0)), ARRAY.encode(done.pluck(1)))
        jobs.each { |*held, message| FEATURE == "once" ? perform_once(held, message) : perform(held, message) }
        done = jobs unless FEATURE == "once"
      end
    end

    def consume
      events = []
      loop do
        events = query(POP, ARRAY.encode(events.pluck(0).uniq))
        events.each { |_, message| Commands.note(JSON.parse(message)["order"]) }
      end
    end

    def each_step(&work)
      saved = JSON.parse(query("SELECT queen.load_steps($1, $2)", *@held)[0][0])
      (STEPS - saved.keys).each do |name|
        FEATURE == "transactions" ? ActiveRecord::Base.transaction { save(name, work) } : save(name, work)
      end
    end

    private

    def dump(job) = JSON.generate(job.serialize)
    def save(name, work) = query("SELECT queen.save_step($1, $2, $3, $4)", *@held, name, JSON.generate(work.call))

    def perform(held, message)
      @held = held
      ActiveJob::Base.execute(JSON.parse(message))
    end

    def perform_once(held, message)
      ActiveRecord::Base.transaction do
        perform(held, message)
        query("SELECT queen.complete($1, $2)", *held)
      end
    end

    def query(sql, *values) = (@connection || ActiveRecord::Base.connection).exec_query(sql, "SQL", values, prepare: true).rows
  end
end

class OrderJob < ActiveJob::Base
  self.queue_adapter = ByHand if BY_HAND && FEATURE.start_with?("send")
  queen_exactly_once if FEATURE == "once" && !BY_HAND

  def perform(order, _items)
    case FEATURE
    when "insert", "once" then insert(order)
    when "steps" then each_step { { done: true } }
    when "transactions" then each_step { insert(order) }
    end
    Commands.note(order)
  end

  private

  def each_step(&work)
    BY_HAND ? ByHand.each_step(&work) : STEPS.each { queen.step(_1, transaction: FEATURE != "steps", &work) }
  end

  def insert(order) = ActiveRecord::Base.connection.execute("INSERT INTO effects VALUES (#{order})") && { done: true }
end

if FEATURE == "events"
  class OrderConsumer < Queen::Consumer
    consumes "events", group: "g"

    def consume(event) = Commands.note(event["order"])
  end
end

module Commands
  class << self
    def work
      return Queen::CLI.start(FEATURE == "events" ? [] : ["default"]) unless BY_HAND

      FEATURE == "events" ? ByHand.consume : ByHand.work
    end

    def fill(first, count)
      orders = first...(first + count)
      case FEATURE
      when "send" then orders.each { OrderJob.perform_later(_1, ITEMS) }
      when "send_keyed" then orders.each { send_keyed(_1) }
      when "send_flow", "flows" then orders.each_slice(20) { send_flow(jobs(_1)) }
      when "push" then orders.each { push(BY_HAND ? ByHand : Queen, _1, 100) }
      when "events" then ActiveRecord::Base.transaction { orders.each { push(Queen, _1, 10_000) } }
      else orders.each_slice(1000) { ActiveJob.perform_all_later(jobs(_1)) }
      end
      nil
    end

    private

    def jobs(orders) = orders.map { OrderJob.new(_1, ITEMS) }
    def push(way, order, customers) = way.push("events", { order:, items: ITEMS }, partition: "customer-#{order % customers}")

    def send_keyed(order)
      OrderJob.set(wait: 1.hour, **(BY_HAND ? {} : { dedup_key: "order-#{order}" })).perform_later(order, ITEMS)
    end

    def send_flow(jobs)
      return ByHand.enqueue_flow(jobs) if BY_HAND && FEATURE == "send_flow"

      Queen.enqueue_flow { |flow| flow.add(jobs.last, needs: jobs[0..-2].map { flow.add(_1) }) }
    end
  end
end

Commands.serve
