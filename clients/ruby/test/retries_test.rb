# frozen_string_literal: true

require "test_helper"
require "minitest/mock"

# Consumers that wait at a failing message, and retries that share a call.
class RetriesTest < QueenTest
  ATTEMPTS = 1001

  setup { configure("orders", "log", lease_time: "1 hour") }
  teardown { consume_with }

  test "a partition waits at a failing message" do
    assert_waits
  end

  test "so it does at one that cannot be decoded" do
    configure("orders", "log", retry_delay: "1 hour")
    Queen.push("orders", { queen_codec: "missing", json: "" })
    work_off(["orders"])
    assert_equal [1, []], [value("SELECT sum(lag)::int FROM queen.lag('orders', 'billing')"),
                           sql("SELECT FROM queen.search_dead('orders')")]
  end

  test "a worker declares no retries" do
    declared = [{}, { retries: :standard }, { retries: "unlimited", batch_size: 5 }].map do |options|
      consume_with(**options)
      with_declaration(->(declaration) { @seen << declaration }) { work_off(["orders"]) }
      all_seen.first.to_json.include?("defaults")
    end
    assert_equal [false] * 3, declared
  end

  test "other retries are refused" do
    assert_match "retries must be :standard or :unlimited, not :forever",
                 assert_raises(ArgumentError) { consume_with(retries: :forever) }.message
  end

  test "of retries that share a batch, only the culprit uses an attempt" do
    configure("orders", "log", max_deliveries: 3, retry_delay: "1 hour")
    consume_with(max_partitions: 10)
    8.times { |number| Queen.push("orders", number, partition: number) }
    consume_failing(0..7)
    Queen.push("orders", 8, partition: 8)
    assert_equal 8, value("SELECT queen.retry_blocked('orders', 'billing')")
    calls = consume_failing([5])
    assert_equal 8, calls.map { |call| call.count { |_, attempt| attempt > 1 } }.max
    assert_equal [*[0, 1, 2, 3, 4, 6, 7].product([2]), [8, 1]], calls.reject { _1.assoc(5) }.flatten(1).sort
    assert_equal [["5"]], sql("SELECT partition FROM queen.lag('orders', 'billing') WHERE lag > 0")
  end

  private

  def consume_with(**options)
    ScriptConsumer.consumes("orders", group: "billing", **options)
  end

  def assert_waits
    seen = @seen
    script(ScriptConsumer) do |text|
      seen << [text, queen.attempt]
      raise Queen::Retry.new(delay: 0) if text == "bad" && queen.attempt < ATTEMPTS
    end
    work_off(["orders"])
    %w[bad next].each { |text| Queen.push("orders", text) }
    failure = "PERFORM queen.nack(lease, delay => '0') FROM queen.pop('orders', 'billing', max_messages => 1)"
    sql("DO $$ BEGIN FOR i IN 1..#{ATTEMPTS - 2} LOOP #{failure}; END LOOP; END $$")
    work_off(["orders"])
    assert_equal [["bad", ATTEMPTS - 1], ["bad", ATTEMPTS], ["next", 1]], all_seen
    assert_empty sql("SELECT FROM queen.search_dead('orders')")
  end

  # Returns the messages of each call, with their attempts.
  def consume_failing(numbers)
    seen = @seen
    script(ScriptConsumer) do |messages|
      seen << messages.map { |message| [message.body, message.attempt] }
      raise "poison" if messages.any? { |message| numbers.include?(message.body) }
    end
    work_off(["orders"], concurrency: 1)
    all_seen
  end

  def with_declaration(hook, &)
    hooked = Module.new { define_method(:declare) { |given, **rest| super(given.tap(&hook), **rest, &nil) } }
    create = Queen::Worker::Protocol.method(:new)
    Queen::Worker::Protocol.stub(:new, ->(*arguments) { create.call(*arguments).extend(hooked) }, &)
  end
end
