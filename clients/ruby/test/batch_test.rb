# frozen_string_literal: true

require "test_helper"
require "minitest/mock"

# Consumers of batches. A message has a single attempt, so one that is blamed by mistake shows as a dead letter.
class BatchTest < QueenTest
  setup do
    configure("orders", "log", retry_delay: 0, lease_time: "1 hour", max_deliveries: 1)
    consume_with(batch_size: 100)
    @gate = Thread::Queue.new
  end

  teardown do
    @gate.close
    consume_with
  end

  test "one thread gets many partitions in a call, within both limits" do
    on_batch { |numbers| @seen << numbers.size }
    { { batch_size: 50 } => [50, 50, 20], { max_partitions: 20 } => [40] * 3 }.each do |limits, sizes|
      consume_with(**limits)
      push(120, partitions: 60)
      work_off(%w[default orders], concurrency: 1)
      assert_equal sizes, all_seen
    end
  end

  test "the limits also hold for what comes along with jobs" do
    consume_with(batch_size: 3, max_partitions: 2)
    on_batch { |numbers| @seen << numbers }
    script { |count| Note.transaction { count.times { |n| Queen.push("orders", n, partition: n % 6) } } }
    [6, 24].each do |count|
      ScriptJob.perform_later(count)
      work_off(%w[default orders], concurrency: 1, batch_size: 50)
      calls = all_seen
      assert_equal [*0...count], calls.flatten.sort
      assert_empty(calls.select { |numbers| numbers.size > 3 || numbers.uniq { _1 % 6 }.size > 2 })
    end
  end

  test "a message tells where it is from, also to a role with only the consumer right" do
    seen = @seen
    script(ScriptConsumer) { |messages| (seen << messages.first.to_h) && queen.complete! }
    id = Queen.push("orders", { a: 1 }, partition: "ada", headers: { b: 2 })
    as_role(:consumer) { work_off(["orders"]) }
    assert_equal [{ body: { "a" => 1 }, partition: "ada", offset: 0, headers: { "b" => 2 }, message_id: id,
                    idempotency_key: id, attempt: 1 }], all_seen
    assert_empty dead
  end

  test "invalid limits are refused" do
    %i[batch_size max_partitions].product([0, 10_001]).each do |name, limit|
      assert_match "#{name} must be", assert_raises(ArgumentError) { consume_with(name => limit) }.message
    end
  end

  test "only the message that fails alone is blamed, and each partition stays in order" do
    on_batch do |numbers|
      raise "bad" if numbers.include?(17)
      raise Queen::Fail if numbers.include?(30)
      raise Queen::Postpone.new(delay: 1.day) if numbers.include?(51)

      @seen << numbers
    end
    push(60, partitions: 6)
    work_off(["orders"])
    assert_equal [17, 30], dead
    assert_equal(([*0...60] - [17, 30, 51, 57]).group_by { _1 % 6 }, all_seen.flatten.group_by { _1 % 6 })
  end

  test "a time limit is blamed on the slow message, and no half runs beside a call that cannot be stopped" do
    running = false
    on_batch do |numbers, queen|
      @seen << :beside if running
      next @seen << numbers unless numbers.include?(1)

      Thread.handle_interrupt(Object => numbers.one? ? :immediate : :never) do
        running = numbers.many?
        queen.limit_time(0.001)
        numbers.one? ? sleep : @gate.pop
        running = false
      end
    end
    push(2, partitions: 1)
    with_setting(Queen::Worker::Handler, :grace, 0) do
      start_worker(%w[default orders])
      eventually { @log.string.include?("is tried in parts") }
      NoteJob.perform_later("later")
      eventually { notes.any? && jobs.empty? }
      @gate.close
      eventually { dead.any? }
    end
    assert_equal [[1], [[0]]], [dead, all_seen]
  end

  test "work that commits with complete! takes effect once, whether an error comes before or after the commit" do
    on_batch do |numbers, queen|
      Note.transaction do
        numbers.each { |number| Note.create!(text: number) }
        2.times { queen.complete! }
        raise "before the commit" if numbers.include?(22)
      end
      raise "after the commit"
    end
    push(24, partitions: 3)
    work_off(["orders"])
    assert_equal [[*0...24] - [22], [22]], [notes.map(&:to_i).sort, dead]
  end

  test "an outage that outlasts the leases costs no attempt" do
    away = false
    refusals = Float::INFINITY
    sessions = Array.new(2) { Queen::Worker::Session.new }
    sessions.first.define_singleton_method(:value) do |*values, **options|
      away &&= (refusals -= 1).positive?
      away ? raise(IOError) : super(*values, **options)
    end
    on_batch do |numbers, queen|
      raise "the database is away" if away
      next @seen << numbers if numbers.size < 20

      away = true
      queen.lease.leases.each { |lease| lease.held(1.0, { "lease_ms" => 0 }) }
      sleep
    rescue Queen::Interrupt
      refusals = 2
    end
    push(20, partitions: 20)
    Queen::Worker::Session.stub(:new, -> { sessions.shift }) { work_off(["orders"]) }
    assert_equal [[], [*0...20]], [dead, all_seen.flatten.sort]
  end

  test "a partition that is lost leaves the batch, and the others go on" do
    on_batch do |numbers, queen|
      next @seen << numbers if numbers.size < 4

      sql("SELECT queen.ack(?)", queen.instance_variable_get(:@lease).leases[numbers.index(2)].token)
      sleep
    end
    push(4, partitions: 4)
    with_heartbeats { work_off(["orders"]) }
    assert_equal [[], [0, 1, 3]], [dead, all_seen.flatten.sort]
  end

  test "a prefetched batch stays whole if it has to ask before it starts" do
    consume_with(batch_size: 4)
    on_batch { |numbers| (@seen << numbers.size) && @gate.pop }
    push(8, partitions: 8)
    with_heartbeats do
      start_worker(["orders"], concurrency: 1, batch_size: 2)
      eventually { @worker.instance_variable_get(:@loop)&.instance_variable_get(:@seen).to_i > 2 }
      @gate.close
      assert_equal [4, 4], Array.new(2) { next_seen }
    end
  end

  test "a stop gives back running and prefetched batches unused" do
    configure("orders", "log", max_deliveries: 5)
    consume_with(batch_size: 4)
    on_batch { (@seen << :begun) && sleep }
    push(8, partitions: 8)
    start_worker(["orders"], concurrency: 1, batch_size: 2, stop_timeout: 0)
    next_seen
    stop_worker
    seen = @seen
    script(ScriptConsumer) { |messages| seen << messages.map(&:attempt) }
    work_off(["orders"])
    assert_equal [1] * 8, all_seen.flatten
  end

  test "a batch uses one thread, and leaves the others to jobs" do
    on_batch { (@seen << :begun) && @gate.pop }
    push(10, partitions: 10)
    start_worker(%w[default orders], concurrency: 2)
    next_seen
    NoteJob.perform_later("beside")
    eventually { notes.any? }
  end

  test "a backlog of batches holds up no job" do
    consume_with(batch_size: 2)
    on_batch { Note.create!(text: "batch") && Note.count == 3 && NoteJob.perform_later("job") }
    push(16, partitions: 16)
    work_off(%w[default orders], concurrency: 1)
    assert_includes notes.first(5), "job"
  end

  private

  def consume_with(**limits)
    ScriptConsumer.consumes("orders", group: "billing", **limits)
  end

  def on_batch(&block)
    script(ScriptConsumer) { |messages| block.call(messages.map(&:body), queen) }
  end

  def push(count, partitions:)
    sql("SELECT count(queen.push('orders', to_jsonb(n), mod(n, ?)::text)) FROM generate_series(0, ?) n",
        partitions, count - 1)
  end

  def dead
    sql("SELECT message::int FROM queen.search_dead('orders') ORDER BY 1").flatten
  end
end
