# frozen_string_literal: true

require "test_helper"

class ConsumerTest < QueenTest
  setup { configure("orders", "log", retry_delay: 0, lease_time: "1 hour") }

  test "pushes commit with the data, and each partition is consumed in order despite failures" do
    seen = @seen
    script(ScriptConsumer) do |number|
      raise "not yet" if (number % 7).zero? && queen.attempt == 1

      seen << [queen.partition, number]
    end
    Note.transaction { Queen.push("orders", 99) && raise(ActiveRecord::Rollback) }
    Note.transaction { 60.times { |number| Queen.push("orders", number, partition: number % 3) } }
    work_off(["orders"], concurrency: 3, batch_size: 20)
    assert_equal((0...60).group_by { |number| (number % 3).to_s },
                 all_seen.group_by(&:first).transform_values { |pairs| pairs.map(&:last) })
  end

  test "after complete!, only that commit completes a message" do
    script(ScriptConsumer) do |text|
      Note.transaction do
        Note.create!(text:)
        queen.complete!
        raise ActiveRecord::Rollback if text == "b" && queen.attempt == 1
      end
    end
    %w[a b c].each { |text| Queen.push("orders", text) }
    work_off(["orders"])
    assert_equal %w[a b c], notes
  end

  test "Fail makes a dead letter, and the partition goes on" do
    script(ScriptConsumer) { |text| text == "bad" ? raise(Queen::Fail, "hopeless") : Note.create!(text:) }
    %w[a bad b].each { |text| Queen.push("orders", text) }
    work_off(["orders"])
    assert_equal %w[a b], notes
    assert_match "Queen::Fail: hopeless", value("SELECT error FROM queen.search_dead('orders')")
  end

  test "a postponed message holds up only its partition, even after its worker has stopped" do
    seen = @seen
    script(ScriptConsumer) do |text|
      seen << [text, queen.attempt]
      raise Queen::Postpone.new(delay: 1.day) if text == "later"
    end
    Note.transaction { %w[first later last].each { |text| Queen.push("orders", text) } }
    start_worker(["orders"], concurrency: 1, batch_size: 3, stop_timeout: PATIENCE)
    assert_equal [["first", 1], ["later", 1]], [next_seen, next_seen]
    Queen.push("orders", "other", partition: "other")
    assert_equal ["other", 1], next_seen
    stop_worker
    work_off(["orders"])
    assert_empty all_seen
    assert_equal 1, value("SELECT count(*) FROM queen.pg_stat_queen_blocked WHERE blocked_until > now() + '12 hours'")
  end

  test "a postponement uses no attempt" do
    seen = @seen
    script(ScriptConsumer) do |text|
      seen << [text, queen.attempt]
      raise Queen::Postpone.new(delay: 0) if seen.size == 2
    end
    Note.transaction { %w[first later last].each { |text| Queen.push("orders", text) } }
    work_off(["orders"])
    assert_equal [["first", 1], ["later", 1], ["later", 1], ["last", 1]], all_seen
  end

  test "in_order does not put a log behind the work queues" do
    script(ScriptConsumer) { |text| Note.create!(text:) }
    4.times { NoteJob.perform_later("job") }
    Queen.push("orders", "message")
    work_off(%w[default orders], concurrency: 1, in_order: true)
    assert_includes notes.first(3), "message"
  end

  test "a consumer has the time limit of its class" do
    configure("orders", "log", max_deliveries: 1)
    ScriptConsumer.consumes("orders", group: "billing", time_limit: 0.01)
    script(ScriptConsumer) { |_| sleep }
    Queen.push("orders", "a")
    work_off(["orders"])
    assert_match "Queen::TimeLimitExceeded", value("SELECT error FROM queen.search_dead('orders')")
  ensure
    ScriptConsumer.consumes("orders", group: "billing")
  end

  test "a message that was completed with its work does not come again" do
    script(ScriptConsumer) do |text|
      Note.transaction { Note.create!(text:) && queen.complete! }
      raise "after the commit"
    end
    %w[a b c].each { |text| Queen.push("orders", text) }
    work_off(["orders"])
    assert_equal %w[a b c], notes
    assert_equal 3, @log.string.scan("is not retried").size
  end

  test "a partition's batch goes on in order when its thread is replaced" do
    seen = @seen
    script(ScriptConsumer) { |number| seen << [number, Thread.current] }
    count = Queen::Worker::Runner::MOST_RUNS + 2
    sql("SELECT count(queen.push('orders', to_jsonb(n))) FROM generate_series(1, ?) n", count)
    work_off(["orders"], concurrency: 1, batch_size: count)
    numbers, threads = all_seen.transpose
    assert_equal [[*1..count], 2], [numbers, threads.uniq.size]
  end

  test "a stop completes what is done, and gives the rest back unused" do
    seen = @seen
    script(ScriptConsumer) do |text|
      seen << [text, queen.attempt]
      sleep 0.01 until text != "a" || queen.stopping?
    end
    %w[a b c].each { |text| Queen.push("orders", text) }
    start_worker(["orders"], stop_timeout: PATIENCE)
    next_seen
    stop_worker
    assert_empty all_seen
    work_off(["orders"])
    assert_equal [["b", 1], ["c", 1]], all_seen
  end

  test "a message that always outlasts its lease becomes a dead letter" do
    configure("orders", "log", max_deliveries: 2)
    seen = @seen
    script(ScriptConsumer) do |_|
      seen << queen.attempt
      next if seen.size > 2

      # As if it had kept the heartbeats from running for two hours.
      queen.instance_variable_get(:@lease).define_singleton_method(:now) { super() + 7200 }
      queen.cancelled?
    end
    Queen.push("orders", "a")
    work_off(["orders"], concurrency: 1)
    assert_equal [1, 2], all_seen
    assert_match "not extended in time", value("SELECT error FROM queen.search_dead('orders')")
  end

  test "a consumer whose lease is lost is interrupted" do
    seen = @seen
    script(ScriptConsumer) do |_|
      (seen << :begun) && sleep
    rescue Queen::Interrupt
      seen << :interrupted
    end
    Queen.push("orders", "a")
    with_heartbeats do
      start_worker(["orders"])
      next_seen
      sql("SELECT FROM queen.seek_to_end('orders', 'billing')")
      assert_equal :interrupted, next_seen
    end
  end
end
