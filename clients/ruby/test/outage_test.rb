# frozen_string_literal: true

require "test_helper"
require "minitest/mock"

# The worker when its database or its log is in trouble.
class OutageTest < QueenTest
  teardown { ENV.delete("QUEEN_HEALTH") }

  test "a connection that does not answer is replaced" do
    session = Queen::Worker::Session.new
    silent = session.backend_pid
    session.patience = 0.01
    assert_raises(Timeout::Error) { session.value("SELECT pg_sleep(3600)") }
    session.patience = PATIENCE
    assert_not_equal silent, session.value("SELECT pg_backend_pid()").to_i
  ensure
    sql("SELECT pg_terminate_backend(?)", silent)
    session.close
  end

  test "an answer that has come while the statement was being sent is not waited for" do
    session = Queen::Worker::Session.new
    session.send(:connection).define_singleton_method(:sync_flush) do
      super() && (@flushes = @flushes.to_i + 1).even? && block
    end
    assert_equal "1", session.value("SELECT 1")
  ensure
    session.close
  end

  test "a silent host is passed over for the next in the list" do
    TCPServer.open("127.0.0.1", 0) do |silent|
      connected_with(host: "127.0.0.1,#{ENV.fetch('PGHOST')}", port: "#{silent.addr[1]},#{ENV.fetch('PGPORT')}") do
        seconds = 0.1
        connection = eventually { suppress(Timeout::Error) { Queen::Worker::Connector.new.connect(seconds *= 2) } }
        assert_equal "read-write", connection.conninfo_hash[:target_session_attrs]
        connection.close
      end
    end
  end

  test "a child process lets go of a connection that is still being opened" do
    TCPServer.open("127.0.0.1", 0) do |server|
      connected_with(host: "127.0.0.1", port: server.addr[1], connect_timeout: 0) do
        session = Queen::Worker::Session.new
        thread = Thread.new { suppress(StandardError) { session.connect } }
        socket = server.accept.tap(&:wait_readable)
        GC.disable
        thread.kill.join
        session.discard
        assert Timeout.timeout(PATIENCE) { socket.read }
      ensure
        GC.enable
        socket&.close
      end
    end
  end

  test "what an unanswered take has taken comes back, with no attempt used" do
    configure("default", visibility_timeout: "1 hour")
    NoteJob.set(max_attempts: 1).perform_later("once")
    sessions = Array.new(2) { Queen::Worker::Session.new }
    sessions.first.define_singleton_method(:value) do |statement, *values, **options|
      result = super(statement, *values, **options)
      next result if @broke || result.to_s.exclude?("NoteJob")

      @broke = true
      close
      raise IOError
    end
    Queen::Worker::Session.stub(:new, -> { sessions.shift }) do
      start_worker
      eventually { notes == ["once"] }
    end
    assert_match "IOError", logged("will be repeated")
  end

  test "a log that blocks holds up no job" do
    gate = Thread::Queue.new
    @log.define_singleton_method(:write) { |*| gate.pop }
    script { raise Queen::Fail }
    2.times { ScriptJob.perform_later }
    start_worker(concurrency: 1)
    eventually { jobs.pluck("state") == %w[dead dead] }
  ensure
    gate.close
  end

  test "a queue that goes wrong stops no other" do
    NoteJob.perform_later("first")
    start_worker(%w[default other])
    eventually { notes.any? }
    Note.transaction { sql("SELECT queen.drop_queue('other')") && configure("other", "log") }
    NoteJob.perform_later("second")
    eventually { notes.many? }
    assert_match 'queue "other" is a log queue', logged("passed over")
    stop_worker
    assert_raises(Queen::SetupError) { work_off(%w[default other]) }
  end

  test "before the extension's update, the worker is live but not ready, and then it works" do
    database = "#{ENV.fetch('SHOP_DATABASE')}_old"
    sql("CREATE DATABASE #{database}")
    connected_with(database:) do
      sql("CREATE EXTENSION queen")
      current = value("SELECT extversion FROM pg_extension WHERE extname = 'queen'")
      change_version = ->(to) { sql("UPDATE pg_extension SET extversion = ? WHERE extname = 'queen'", to) }
      change_version.call("1.4")
      seen = @seen
      script { seen << :ran }
      ScriptJob.perform_later
      assert_match "version 1.4, but this library needs 2.0", assert_raises(Queen::SetupError) { work_off }.message
      ENV["QUEEN_HEALTH"] = free_address
      start_worker
      eventually { health("/ready")&.match?(/ 503 .*ALTER EXTENSION queen UPDATE/m) }
      assert_match " 200 ", health("/live")
      change_version.call(current)
      assert_equal :ran, next_seen
      eventually { health("/ready").include?(" 200 ") }
      stop_worker
      assert_equal 1, @log.string.scan("ALTER EXTENSION queen UPDATE").size
    end
  ensure
    sql("DROP DATABASE #{database} (FORCE)")
  end

  test "the health check outlasts silent and confused clients" do
    ENV["QUEEN_HEALTH"] = "soon"
    assert_match "QUEEN_HEALTH", assert_raises(Queen::SetupError) { work_off }.message
    ENV["QUEEN_HEALTH"] = free_address
    start_worker
    eventually { health("/live") }
    silent = Array.new(120) { TCPSocket.new(*ENV.fetch("QUEEN_HEALTH").split(":")) }
    assert_match " 400 ", health("/\xFF")
    assert_match " 404 ", health("/")
    assert_match " 200 ", health("/live?verbose")
  ensure
    silent&.each(&:close)
  end

  private

  def logged(text)
    eventually { @log.string.lines.find { |line| line.include?(text) } }
  end
end
