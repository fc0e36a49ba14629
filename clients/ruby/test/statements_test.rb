# frozen_string_literal: true

require "test_helper"
require "minitest/mock"

# Which statements a job costs, and when they are prepared.
class StatementsTest < QueenTest
  ENQUEUE = "SELECT queen.enqueue($1, '1')"

  setup do
    configure("default", visibility_timeout: "1 hour", worker_timeout: "1 hour")
    @session = Queen::Worker::Session.new
    @calls = []
    @fatal = []
    @gate = gate = Thread::Queue.new
    seen = @seen
    script { |held| (seen << queen.attempt) && held && gate.pop }
  end

  teardown do
    @gate.close
    @session.close
  end

  [1, 5].each do |concurrency|
    test "with #{concurrency} threads, each job of a trickle costs the worker one statement, and a stop ends that" do
      with_trickle(concurrency:) { await_one_statement_each }
      assert_no_match(/lost|failed/, @log.string)
    end
  end

  test "a consumer of batches that has nothing to do adds no statements" do
    ScriptConsumer.consumes("orders", group: "billing", batch_size: 100)
    with_trickle(%w[default orders]) { await_one_statement_each }
  ensure
    ScriptConsumer.consumes("orders", group: "billing")
  end

  test "a long job that a wait has taken holds up no other, and is not kept from its heartbeats" do
    with_trickle do
      Queen::Worker::Taker.head_start = 0.001
      Queen::Worker::Lease.longest_heartbeat = 0.05
      ScriptJob.perform_later(true)
      next_seen
      NoteJob.perform_later("beside")
      before = eventually { notes.any? && jobs.one? && jobs.first["visible_until"] }
      eventually { jobs.first["visible_until"] > before }
      @gate.close
    end
  end

  test "a wait whose answer is lost costs no attempt, and its repeated report causes no warning" do
    with_trickle do
      @fatal << "ScriptJob"
      ScriptJob.set(max_attempts: 1).perform_later(false)
      assert_equal 1, next_seen
    end
    assert_equal [[], []], [jobs, all_seen]
    assert_match "IOError", @log.string
    assert_no_match "lost", @log.string
  end

  test "a worker finds new queues during a trickle" do
    Queen.config.discovery_interval = 0.05
    with_trickle(["*"]) do
      NoteJob.set(queue: "new").perform_later("found")
      eventually { run_job && notes.any? }
    end
  end

  test "behind a pooler, the worker waits while a job runs" do
    ScriptJob.perform_later(true)
    with_spied_worker(pooled: true) do
      next_seen
      @calls.clear
      eventually { @calls.include?("worker_wait") }
      @gate.close
    end
  end

  test "statements are prepared on a direct connection" do
    3.times { @session.value(ENQUEUE, "default") }
    assert_equal "3", prepared("generic_plans + custom_plans")
  end

  test "no statement is prepared behind a pooler" do
    as_pooled(@session).value(ENQUEUE, "default")
    assert_nil prepared("name")
  end

  test "a statement runs once after a proxy has reset the session" do
    3.times do
      @session.value(ENQUEUE, "default")
      @session.value("DISCARD ALL")
    end
    assert_equal 3, jobs.size
  end

  test "a statement runs once in a session in which another client has prepared it" do
    @session.value(ENQUEUE, "default")
    name = prepared("name")
    @session.close
    @session.value("PREPARE #{name} AS #{ENQUEUE}")
    @session.value(ENQUEUE, "default")
    assert_equal 2, jobs.size
  end

  test "a statement runs once after its result has changed" do
    @session.value("CREATE TEMPORARY TABLE shape AS SELECT 1 AS a")
    %w[b c].each do |column|
      @session.value("#{ENQUEUE}, * FROM shape", "default")
      @session.value("ALTER TABLE shape ADD #{column} int")
    end
    assert_equal 2, jobs.size
  end

  private

  def prepared(column)
    @session.value("SELECT #{column} FROM pg_prepared_statements WHERE statement = $1", ENQUEUE)
  end

  # A pooler announces a process id of its own.
  def as_pooled(session)
    session.instance_variable_get(:@connector).define_singleton_method(:connect) do |seconds|
      super(seconds).tap { |connection| connection.define_singleton_method(:backend_pid) { -1 } }
    end
    session
  end

  def run_job
    ScriptJob.perform_later(false)
    next_seen
    eventually { jobs.empty? }
  end

  # A late call of the waiter's, from the worker's start, may spoil a round.
  def await_one_statement_each
    eventually do
      @calls.clear
      5.times { run_job }
      @calls == ["worker_wait"] * 5
    end
  end

  # Yields when the worker waits with the outcome of a job.
  def with_trickle(queues = ["default"], **options)
    ScriptJob.perform_later(false)
    with_spied_worker(queues, **options) do
      next_seen
      eventually { jobs.empty? }
      run_job
      yield
    end
  end

  # However slow the machine is, no timer causes a statement.
  def with_spied_worker(queues = ["default"], pooled: false, **options)
    sessions = Array.new(2) { spy_on(Queen::Worker::Session.new) }.each { as_pooled(_1) if pooled }
    with_heartbeat(3600) do
      with_setting(Queen::Worker::Taker, :linger, 3600) do
        with_setting(Queen::Worker::Taker, :head_start, 3600) do
          Queen::Worker::Session.stub(:new, -> { sessions.shift }) do
            start_worker(queues, stop_timeout: 3600, **options)
            yield
            stop_worker
          end
        end
      end
    end
  end

  # Notes the calls, and breaks the connection instead of returning the next answer that contains a text of @fatal.
  def spy_on(session)
    calls = @calls
    fatal = @fatal
    session.define_singleton_method(:value) do |statement, *values, **options, &sent|
      calls << statement[/worker_\w+/]
      answer = super(statement, *values, **options, &sent)
      next answer unless fatal.reject! { |text| answer.include?(text) }

      close
      raise IOError
    end
    session
  end
end
