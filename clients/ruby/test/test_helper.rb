# frozen_string_literal: true

ENV["RAILS_ENV"] = "test"
ENV["SHOP_DATABASE"] = "shop_#{Process.pid}"
ENV.delete("PGAPPNAME")

require "pg"
require "timeout"
require "tmpdir"

PG.connect(dbname: "postgres") { |server| server.exec("CREATE DATABASE #{ENV.fetch('SHOP_DATABASE')}") }
at_exit do
  PG.connect(dbname: "postgres") { |server| server.exec("DROP DATABASE #{ENV.fetch('SHOP_DATABASE')} (FORCE)") }
end

require_relative "app/config/environment"
require_relative "app/db/migrate/20260101000000_create_shop"
require "minitest/autorun"
require "tap_reporter" if ENV["TAP"]

ActiveRecord::Migration.suppress_messages { CreateShop.migrate(:up) }

# Tests against a real server, which commit.
class QueenTest < ActiveSupport::TestCase
  PATIENCE = Integer(ENV.fetch("PG_TEST_TIMEOUT_DEFAULT", 180))
  LIB = File.expand_path("../lib", __dir__)
  EXE = File.expand_path("../exe/queen-jobs", __dir__)

  setup do
    @seen = Thread::Queue.new
    @config = Queen.config.dup
    Queen::Notice.instance_variable_get(:@given).clear
    @stderr = $stderr
    $stderr = @log = StringIO.new
  end

  teardown do
    stop_worker if @worker
  ensure
    $stderr = @stderr
    warn @log.string unless passed? || skipped?
    Queen.config.replace(@config)
    sql("SELECT queen.drop_queue(queue) FROM queen.describe_queues()")
    Note.delete_all
  end

  private

  def sql(statement, *values)
    ActiveRecord::Base.connection_pool.with_connection do |connection|
      connection.exec_query(ActiveRecord::Base.sanitize_sql([statement, *values])).rows
    end
  end

  def value(...)
    sql(...).dig(0, 0)
  end

  def configure(queue, kind = "work", **options)
    sql("SELECT queen.declare_queue(?, ?)::text", queue, kind)
    sql("SELECT FROM queen.configure(?, ?)", queue, options.to_json)
  end

  def jobs(queue = "default", state = nil)
    sql("SELECT to_json(j)::text FROM queen.list_jobs(?, ?) j", queue, state).map { |(json)| JSON.parse(json) }
  end

  def notes
    Note.uncached { Note.order(:id).pluck(:text) }
  end

  def script(handler = ScriptJob, &block)
    handler.script = block
  end

  def eventually
    Timeout.timeout(PATIENCE) do
      sleep 0.03 until (result = yield)
      result
    end
  end

  def next_seen
    Timeout.timeout(PATIENCE) { @seen.pop }
  end

  def all_seen
    Array.new(@seen.size) { @seen.pop }
  end

  def start_worker(queues = ["default"], **options)
    @worker = Queen::Worker.new(queues:, **options)
    @worker_thread = Thread.new { @worker.run }.tap { |thread| thread.report_on_exception = false }
  end

  def stop_worker
    @worker.stop
    join_worker
  end

  def join_worker
    assert @worker_thread.join(PATIENCE), "the worker does not stop"
  ensure
    @worker = nil
  end

  def work_off(queues = ["default"], **options)
    start_worker(queues, burst: true, **options)
    join_worker
  end

  # Makes heartbeats frequent in the queues that exist. The leases stay long, so that a slow machine loses none.
  def with_heartbeats
    eventually { watched? }
    sql("SELECT queue, kind FROM queen.describe_queues()").each do |queue, kind|
      configure(queue, kind, (kind == "log" ? :lease_time : :visibility_timeout) => 1, worker_timeout: "1 hour")
    end
    yield
  end

  # Whether the database's keeper runs, without which worker_timeout does not count.
  def watched?
    Queen.enqueue("probe", 0)
    taken = JSON.parse(value("SELECT queen.worker_take(?, '{probe}')::text", SecureRandom.uuid))
    taken["deliveries"].any? { _1["lease_ms"] > 30_000 }
  ensure
    sql("SELECT queen.drop_queue('probe')")
  end

  def with_setting(owner, name, value)
    usual = owner.public_send(name)
    owner.public_send("#{name}=", value)
    yield
  ensure
    owner.public_send("#{name}=", usual)
  end

  # The errors that Rails.error gets during the block.
  def tracked_errors
    errors = []
    tracker = Object.new
    tracker.define_singleton_method(:report) { |error, **| errors << error }
    Rails.error.subscribe(tracker)
    yield
    errors
  ensure
    Rails.error.unsubscribe(tracker)
  end

  def free_address
    TCPServer.open("127.0.0.1", 0) { |server| server.local_address.inspect_sockaddr }
  end

  def health(path, address = ENV.fetch("QUEEN_HEALTH"))
    TCPSocket.open(*address.split(":")) do |socket|
      socket.write("GET #{path} HTTP/1.0\r\n\r\n")
      Timeout.timeout(PATIENCE) { socket.read }
    end
  rescue Errno::ECONNREFUSED
    nil
  end

  def connected_with(**settings)
    original = ActiveRecord::Base.connection_db_config
    ActiveRecord::Base.establish_connection(original.configuration_hash.merge(settings))
    yield
  ensure
    ActiveRecord::Base.establish_connection(original)
  end

  def as_role(*rights, &)
    role = "shop_#{Process.pid}_#{SecureRandom.hex(4)}"
    sql("CREATE ROLE #{role} LOGIN")
    rights.each { |right| sql("SELECT FROM queen.grant_#{right}(?)", role) }
    connected_with(username: role, &)
  ensure
    sql("DROP OWNED BY #{role}")
    sql("DROP ROLE #{role}")
  end
end
