# frozen_string_literal: true

require "test_helper"
require "open3"

# The application and its worker as processes, as users run them.
class CommandTest < QueenTest
  teardown do
    Process.kill("KILL", @process.pid) if @process&.alive?
  end

  test "after SIGTERM the worker finishes its job and exits with 0, despite a job's child and an unkillable job" do
    configure("gates", visibility_timeout: "1 hour")
    ForkJob.perform_later
    StubbornJob.set(max_attempts: 1).perform_later
    2.times { GateJob.perform_later }
    environment = { "RAILS_ENV" => "development", "QUEEN_HEALTH" => free_address }
    _, output, @process = Open3.popen2e(environment, RbConfig.ruby, "-I", LIB, EXE, "-c", "1",
                                        "--stop-timeout", PATIENCE.to_s, chdir: Rails.root)
    eventually { notes.any? || (flunk output.read unless @process.alive?) }
    Process.kill("TERM", @process.pid)
    lines = Timeout.timeout(PATIENCE) { output.each_line.take_while { |line| !line.include?("stopping") } }
    assert_empty lines.grep(/will be repeated|will try again/)
    assert_match(/ 503 .*stopping/m, health("/ready", environment["QUEEN_HEALTH"]))
    Process.kill("TERM", @process.pid)
    Note.create!(text: "open")
    assert_predicate Timeout.timeout(PATIENCE) { @process.value }, :success?
    assert_equal [%w[begun open ended], [0]], [notes, jobs("gates", "ready").pluck("attempts")]
  end

  test "a worker that is killed in a step leaves nothing of it, and the next one skips the steps before" do
    configure("default", visibility_timeout: "1 second", retry_delay: "0")
    ScriptJob.perform_later
    text, status = Open3.capture2e(RbConfig.ruby, "-I", LIB, "-r./config/environment", "-e", <<~RUBY, chdir: Rails.root)
      ScriptJob.script = lambda do
        queen.step(:first) { Note.create!(text: "first") }
        queen.step(:second) { Note.create!(text: "killed") && Process.kill("KILL", Process.pid) && sleep }
      end
      Queen::Worker.new(queues: ["default"], burst: true).run
    RUBY
    assert_predicate status, :signaled?, text
    script { %i[first second].each { |name| queen.step(name) { Note.create!(text: name) } } }
    start_worker
    eventually { notes.include?("second") }
    assert_equal %w[first second], notes
  end

  test "a worker that cannot connect exits with 3, and keeps the password to itself" do
    assert_equal 3, connected_with(username: "nobody", password: "sesame") { Queen::CLI.start([]) }
    output = @log.string
    assert_match(/\Aqueen-jobs: cannot connect: .*nobody/, output)
    assert_no_match "sesame", output
  end

  test "wrong options are explained" do
    [%w[-c 0], %w[--fast], %w[--time-limit 0.0], %w[-r missing.rb]].each do |arguments|
      assert_output("", /--help/) { assert_equal 2, Queen::CLI.start(arguments) }
    end
  end

  test "schema.rb and structure.sql load, and parallel tests run on them" do
    Dir.mktmpdir do |directory|
      FileUtils.cp_r("#{Rails.root}/.", directory)
      environment = { "SHOP_DATABASE" => "#{ENV.fetch('SHOP_DATABASE')}_copy", "PARALLEL_WORKERS" => "2" }
      File.write("#{directory}/Rakefile", <<~RUBY, mode: "a")
        task :round_trip do
          %i[sql ruby].each do |format|
            (ActiveRecord.respond_to?(:schema_format) ? ActiveRecord : ActiveRecord::Base).schema_format = format
            %w[db:schema:dump db:drop db:create db:schema:load].each { |name| Rake::Task[name].execute }
            NoteJob.perform_later(format)
          end
        end
      RUBY
      [%w[db:create db:migrate environment round_trip], %w[test]].each do |arguments|
        output, status = Open3.capture2e(environment, RbConfig.ruby, "-I", LIB, "bin/rails", *arguments,
                                         chdir: directory)
        assert_predicate status, :success?, output
        assert_match "4 runs, 4 assertions", output if arguments == %w[test]
      end
    end
  ensure
    sql("SELECT datname FROM pg_database WHERE starts_with(datname, current_database() || '_copy')")
      .each { |(name)| sql(%(DROP DATABASE "#{name}" (FORCE))) }
  end
end
